package display

import "os"

// OnRailway reports whether getenv reads the environment of a service on Railway.
func OnRailway(getenv func(string) string) bool {
	return getenv("RAILWAY_ENVIRONMENT_NAME") != "" || getenv("RAILWAY_SERVICE_NAME") != "" || getenv("RAILWAY_VOLUME_MOUNT_PATH") != ""
}

// Advice returns the next step that works where this process runs. Railway has no systemd, and
// a shell only beside a running relay, so onRailway must not ask the operator to stop the relay.
//
// Call it only in the relay, or in a command that opens the relay's store. A remote client runs
// elsewhere, and must use what the relay reports.
func Advice(elsewhere, onRailway string) string {
	if OnRailway(os.Getenv) {
		return onRailway
	}
	return elsewhere
}
