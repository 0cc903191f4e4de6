package admin

import (
	"context"
	"errors"
	"io"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay"
)

// Every exported method of Local is a call with an access, or belongs to its life cycle.
// A call that names an actor, or continues an upload, is never a read.
func TestEveryCallHasAnAccess(t *testing.T) {
	lifeCycle := []string{"BackupWarning", "Begin", "Close", "ExitAlert", "Failed", "FlushMail", "FlushRevocations", "IsStagingCopy", "KnownConditions", "MissedBucket", "Problems", "Reclaimer", "RunJobs", "SetBackupPolicy", "SetBackupPolicyWithDays", "SetConfigFile", "Started", "Stopped"}
	for method := range reflect.TypeFor[*Local]().Methods() {
		want := ReadPermission
		for in := range method.Type.Ins() {
			if in == reflect.TypeFor[jobs.Request]() || in == reflect.TypeFor[UploadPart]() || in.Implements(reflect.TypeFor[interface{ toRelayAction(bool) relay.Action }]()) {
				want = WritePermission
			}
		}
		if slices.Contains(lifeCycle, method.Name) {
			want = ""
		}
		if got := PermissionOf(method.Name); got != want {
			t.Errorf("%s: got access %q; want %q", method.Name, got, want)
		}
	}
}

// checkAccess checks one interface against a read-only service, and returns its methods.
func checkAccess[T any](t *testing.T, want Permission) (methods []string) {
	t.Helper()
	name, service := reflect.TypeFor[T]().String(), ReadOnly(ReadOnly(&Local{}))
	if got := PermissionFor[T](); got != want {
		t.Errorf("%s: got access %q; want %q", name, got, want)
	}
	if _, err := Writing[T](service); !errors.Is(err, ErrRefused) {
		t.Errorf("Writing[%s]: got %v; want a refusal", name, err)
	}
	got, err := Reading[T](service)
	if want == WritePermission && !errors.Is(err, ErrRefused) || want == ReadPermission && err != nil {
		t.Errorf("Reading[%s]: got %v; want a refusal only for a write", name, err)
	}
	if err == nil {
		for method := range reflect.TypeOf(got).Methods() {
			if PermissionOf(method.Name) != ReadPermission {
				t.Errorf("Reading[%s]: the result has the method %s", name, method.Name)
			}
		}
	}
	for method := range reflect.TypeFor[T]().Methods() {
		methods = append(methods, method.Name)
	}
	return methods
}

// A read-only service yields every read interface, and no way to reach any other method.
func TestReadingYieldsOnlyReads(t *testing.T) {
	covered := slices.Concat(
		checkAccess[APIReader](t, ReadPermission), checkAccess[APIWriter](t, WritePermission),

		checkAccess[ServiceReader](t, ReadPermission), checkAccess[AccountReader](t, ReadPermission), checkAccess[ApprovalReader](t, ReadPermission), checkAccess[MessageLister](t, ReadPermission),
		checkAccess[QuotaLister](t, ReadPermission), checkAccess[RejectionLister](t, ReadPermission), checkAccess[ReplicaLister](t, ReadPermission),
		checkAccess[StatsReader](t, ReadPermission), checkAccess[Tracer](t, ReadPermission), checkAccess[ConditionLister](t, ReadPermission),

		checkAccess[ServiceWriter](t, WritePermission), checkAccess[AccountWriter](t, WritePermission), checkAccess[ApprovalWriter](t, WritePermission),
		checkAccess[Planner](t, WritePermission),
		checkAccess[Downloader](t, WritePermission), checkAccess[EvidenceRebuilder](t, WritePermission), checkAccess[Forgetter](t, WritePermission),
		checkAccess[MaintenanceSetter](t, WritePermission), checkAccess[QuotaSetter](t, WritePermission), checkAccess[Reloader](t, WritePermission),
		checkAccess[Acknowledger](t, WritePermission), checkAccess[StolenRevoker](t, WritePermission), checkAccess[MoveSetter](t, WritePermission),
		checkAccess[TokenLister](t, ReadPermission), checkAccess[TokenWriter](t, WritePermission), checkAccess[Diagnoser](t, WritePermission), checkAccess[SenderMailWriter](t, WritePermission),
	)
	for method := range reflect.TypeFor[*Local]().Methods() {
		if (PermissionOf(method.Name) != "") != slices.Contains(covered, method.Name) {
			t.Errorf("%s: add its interface to this test", method.Name)
		}
	}

	// Types that a caller may choose.
	checkAccess[any](t, ReadPermission)
	checkAccess[interface {
		Tracer
		StatsReader
	}](t, ReadPermission)
	checkAccess[interface {
		Tracer
		Forgetter
	}](t, WritePermission)
	checkAccess[io.Closer](t, WritePermission)
	checkAccess[Service](t, WritePermission)
	checkAccess[*Local](t, WritePermission)
}

// ReadOnly forwards reads and refuses everything else. The wrapped Service is nil, so a
// forwarded call panics.
func TestReadOnlyForwardsOnlyReads(t *testing.T) {
	wrapper := reflect.ValueOf(ReadOnly(nil))
	service := reflect.TypeFor[Service]()
	for i := range service.NumMethod() {
		name := service.Method(i).Name
		err, reached := callWithZeroArgs(wrapper.MethodByName(name))
		switch PermissionOf(name) {
		case ReadPermission:
			if !reached {
				t.Errorf("%s: got %v; want it let through", name, err)
			}
		default:
			if reached || !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "read-only") {
				t.Errorf("%s: got %v, let through %v; want it refused", name, err, reached)
			}
		}
	}
}

// callWithZeroArgs calls a method with zero values. reached reports whether the call
// panicked on the nil Service.
func callWithZeroArgs(method reflect.Value) (err error, reached bool) {
	defer func() { reached = recover() != nil }()
	in := []reflect.Value{reflect.ValueOf(context.Background())}
	for i := 1; i < method.Type().NumIn(); i++ {
		in = append(in, reflect.Zero(method.Type().In(i)))
	}
	out := method.Call(in)
	err, _ = out[len(out)-1].Interface().(error)
	return err, false
}
