// Package parallel spreads the work of a verification or a restore over two cores.
package parallel

import "sync"

// Run calls two functions at once and waits for both. A panic reaches the caller.
func Run(first, second func()) {
	second = sync.OnceFunc(second)
	go func() {
		defer func() { _ = recover() }() // the deferred call below repeats it
		second()
	}()
	defer second()
	first()
}
