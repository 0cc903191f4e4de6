package tui

// quotaScreens registers the quotas and stats screens.
func quotaScreens() []screenSpec { return nil }
