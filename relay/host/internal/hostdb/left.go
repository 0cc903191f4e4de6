package hostdb

// Left records that the owner has retired this host.
type Left struct {
	Relay    string `json:"relay"`              // the URL at which a repeated leave ends the enrolment
	Unpaired bool   `json:"unpaired,omitempty"` // its peers have been removed
}

// LoadLeft returns the zero value if this host has not left, or has paired again since.
func LoadLeft(t *Tx) (Left, error) {
	l, err := t.loadJSON(leftFact, func(l Left) bool { return l.Relay != "" })
	if err != nil || !l.Unpaired {
		return l, err
	}
	if paired, err := AnyPeers(t); err != nil || paired { // an older release does not clear the fact
		return Left{}, err
	}
	return l, nil
}

// HasLeft reports whether this host must not enrol by itself.
func HasLeft(t *Tx) (bool, error) {
	l, err := LoadLeft(t)
	return l.Relay != "", err
}

// Save stores l, unless it names no relay.
func (l Left) Save(t *Tx) error {
	if l.Relay == "" {
		return nil
	}
	return t.saveJSON(leftFact, l)
}

// ClearLeft lets this host enrol again.
func ClearLeft(t *Tx) error { return deleteFact(t, leftFact) }

// EndEnrolment records that this host has ended its enrolment, so that a later one is not taken
// for a sign that the relay lost data.
func EndEnrolment(t *Tx, url string) error {
	if err := ForgetEnrolment(t, url); err != nil {
		return err
	}
	return t.Exec("UPDATE links SET enrolled = 0 WHERE url = ?", url)
}
