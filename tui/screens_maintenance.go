package tui

// maintenanceScreens registers the maintenance screen.
func maintenanceScreens() []screenSpec { return nil }
