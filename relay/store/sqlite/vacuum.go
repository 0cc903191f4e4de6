package sqlite

// countFreePages updates space.reusable from the database header. After an error
// the previous count remains.
func (s *Store) countFreePages() {
	if s.w == nil {
		return
	}
	fault := s.w.fault
	s.w.fault = nil
	if pages, err := (reader{s.w}).pragma("freelist_count"); err == nil {
		s.space.reusable.Store(pages * pageSize)
	}
	s.w.failed, s.w.fault = nil, fault
}
