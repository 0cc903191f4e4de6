// Package bounded limits the size of maps whose entries can be read again from the store.
package bounded

// Put sets m[key]. If that would give m more than limit entries, it first deletes an arbitrary one.
func Put[M ~map[K]V, K comparable, V any](m M, limit int, key K, value V) {
	if _, replaces := m[key]; !replaces && len(m) >= limit {
		for other := range m {
			delete(m, other)
			break
		}
	}
	m[key] = value
}
