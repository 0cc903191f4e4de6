package service

import (
	"reflect"
	"slices"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay"
)

// Every exported method of Local is a read or a write, or belongs to its life cycle.
// A call that names an actor, or continues an upload, is never a read.
func TestEveryCallIsAReadOrAWrite(t *testing.T) {
	lifeCycle := []string{"BackupWarning", "Serves", "UploadChanges", "Begin", "Close", "ExitAlert", "FlushMail", "FlushRevocations", "IsStagingCopy", "KnownConditions", "MissedBucket", "Problems", "Reclaimer", "RunJobs", "SetBackupPolicy", "SetConfigFile", "Started", "Stopped"}
	for method := range reflect.TypeFor[*Local]().Methods() {
		want := reflect.TypeFor[admin.APIReader]()
		for in := range method.Type.Ins() {
			if in == reflect.TypeFor[jobs.Request]() || in == reflect.TypeFor[admin.UploadPart]() || in.Implements(reflect.TypeFor[interface{ ForRelay(bool) relay.Action }]()) {
				want = reflect.TypeFor[admin.APIWriter]()
			}
		}
		if _, declared := want.MethodByName(method.Name); declared == slices.Contains(lifeCycle, method.Name) {
			t.Errorf("%s: got declared in %s: %v; want that of every method that is not in lifeCycle", method.Name, want, declared)
		}
	}
}
