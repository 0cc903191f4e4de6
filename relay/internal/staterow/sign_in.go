package staterow

// PolicySignIns is the kind of the policy that lists a host key's SignIn values, newest first. The
// SignInHosts rows are derived from it.
const PolicySignIns = "sign-ins"

// SignIn is a credential with which a host has enrolled.
type SignIn struct {
	CloudKey string `json:"jkt"`
	Account  string `json:"account"`
	ClientID string `json:"client_id"`
	// DeniedAs is the fingerprint of a former key, if that was denied with ClientID when it was rotated.
	DeniedAs string `json:"denied_as,omitempty"`
}
