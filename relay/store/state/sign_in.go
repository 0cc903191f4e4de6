package state

// SignIn is a credential with which a host has enrolled.
type SignIn struct {
	CloudKey string `json:"jkt"`
	Account  string `json:"account"`
	ClientID string `json:"client_id"`
	// DeniedAs is the fingerprint of a former key, if that was denied with ClientID when it was rotated.
	DeniedAs string `json:"denied_as,omitempty"`
	// FirstHost and LastHost are the fingerprints of the first and the latest host that left it behind.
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
