package tui

// traceScreens registers the trace and rejections screens.
func traceScreens() []screenSpec { return nil }
