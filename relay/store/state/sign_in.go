package state

// SignIn is a credential with which a host has enrolled.
type SignIn struct {
	CloudKey string `json:"jkt"`
	Account  string `json:"account"`
	ClientID string `json:"client_id"`
	// DeniedAs keeps a host from escaping a denial by rotating its key. If a denial matched the old key
	// and ClientID at the time of a rotation, it is the old key's fingerprint, and is checked too.
	DeniedAs string `json:"denied_as,omitempty"`
	// FirstHost and LastHost are the fingerprints of the first and the latest host that used this
	// credential before the present host took it over.
	FirstHost string `json:"first_host,omitempty"`
	LastHost  string `json:"last_host,omitempty"`
}

// FormerHosts returns FirstHost and LastHost, if they are set.
func (s SignIn) FormerHosts() []string {
	if s.FirstHost == "" {
		return nil
	}
	return []string{s.FirstHost, s.LastHost}
}

// SignInTerms returns the suffixes of the SignInHosts rows that list a host with these sign-ins.
func SignInTerms(list []SignIn) (terms []string) {
	for _, s := range list {
		terms = append(terms, s.CloudKey)
		terms = append(terms, s.FormerHosts()...)
	}
	return terms
}
