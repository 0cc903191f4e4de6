package config

// StoreDir returns the store directory, ignoring errors that cannot affect it.
func (r *Reader) StoreDir() (string, error) {
	s, faults := r.ReadAll()
	kind := r.sources["store_dir"].kind
	if s.StoreDir == "" || r.cmd.Flags().Changed("config") && (kind == "default" || kind == "platform") {
		return s.StoreDir, joinFaults(faults) // the invalid file may name another store
	}
	return s.StoreDir, joinFaults(r.fill(new(Settings).Table()[:1]))
}
