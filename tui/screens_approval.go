package tui

// approvalScreens registers the pending and invites screens.
func approvalScreens() []screenSpec { return nil }
