package health

// Screen is a place in the TUI where the operator can act on a condition.
type Screen int

// Values of Kind.Screen.
const (
	NoScreen Screen = iota
	ScreenAccounts
	ScreenAlerts // of the channel that is the condition's subject
	ScreenAwayHosts
	ScreenBackupRuns
	ScreenBackups
	ScreenDrillRuns
	ScreenJobRuns // of the job that is the condition's subject
	ScreenMaintenance
	ScreenPendingHosts
	ScreenPoisonEvents
	ScreenQuarantine
	ScreenReplicas
	ScreenSweepRuns
	ScreenTokens
	ScreenUnconfirmedHosts
	ScreenUnresolvedAlerts
	ScreenUnreviewedHosts

	// What these open depends on the relay's state, so they ignore Kind.Hint.
	ScreenExpiringMail
	ScreenFullQueue
	ScreenRestore
)

// Area is a row of the recovery panel in the TUI's overview.
type Area int

// Values of Kind.Area.
const (
	NoArea Area = iota
	AreaBackups
	AreaDrill
	AreaOffsite
)
