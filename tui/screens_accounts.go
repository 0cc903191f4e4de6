package tui

// accountScreens registers the accounts screen.
func accountScreens() []screenSpec { return nil }
