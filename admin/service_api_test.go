package admin

import (
	"errors"
	"reflect"
	"strings"
	"testing"
)

// eachAPICall calls every method of s with zero arguments. The services in these tests have
// nothing behind them, so a call that is let through panics, which reached reports.
func eachAPICall(s API, check func(name string, err error, reached bool)) {
	for method := range reflect.TypeFor[API]().Methods() {
		if method.IsExported() {
			err, reached := callWithZeroArgs(reflect.ValueOf(s).MethodByName(method.Name))
			check(method.Name, err, reached)
		}
	}
}

// emptyAPI has every call.
type emptyAPI struct{ API }

// basicService has none of the optional interfaces.
type basicService struct{ Service }

// optionalService has every optional interface, but is not an API.
type optionalService struct {
	Service
	AccountReader
	AccountWriter
	Acknowledger
	ApprovalReader
	ApprovalWriter
	ConditionLister
	Diagnoser
	Downloader
	EvidenceRebuilder
	Forgetter
	MaintenanceSetter
	MessageLister
	MoveSetter
	Planner
	QuotaLister
	QuotaSetter
	RejectionLister
	Reloader
	replacedLister
	ReplicaLister
	RestoreReader
	RestoreWriter
	SenderMailWriter
	StatsReader
	StolenRevoker
	TokenLister
	TokenWriter
	Tracer
}

func TestAsAPIReturnsAnAPIUnchanged(t *testing.T) {
	local := &Local{}
	if got := AsAPI(local); got != API(local) {
		t.Errorf("got a %T; want the Local itself", got)
	}
}

func TestAsAPIForwardsOnlyWhatAServiceHas(t *testing.T) {
	for _, service := range []Service{basicService{}, optionalService{}} {
		eachAPICall(AsAPI(service), func(name string, err error, reached bool) {
			_, has := reflect.TypeOf(service).MethodByName(name)
			if reached != has {
				t.Errorf("%T.%s: got let through %v; want %v", service, name, reached, has)
			}
			if !has && !errors.Is(err, ErrRefused) {
				t.Errorf("%T.%s: got %v; want a refusal", service, name, err)
			}
		})
	}
}

func TestAsAPIOfAReadOnlyServiceRefusesEveryWrite(t *testing.T) {
	tests := []struct {
		name    string
		service Service
	}{
		{"an API", ReadOnly(emptyAPI{})},
		{"optional interfaces", ReadOnly(optionalService{})},
		{"an adapter", ReadOnly(AsAPI(optionalService{}))},
		{"wrapped twice", ReadOnly(AsAPI(ReadOnly(emptyAPI{})))},
	}
	for _, tt := range tests {
		eachAPICall(AsAPI(tt.service), func(name string, err error, reached bool) {
			switch {
			case reached != (PermissionOf(name) == ReadPermission):
				t.Errorf("%s: %s: got let through %v; want only reads let through", tt.name, name, reached)
			case reached:
			case !errors.Is(err, ErrRefused), !strings.Contains(err.Error(), "read-only"):
				t.Errorf("%s: %s: got %v; want a refusal of read-only access", tt.name, name, err)
			}
		})
	}
}

// A service that cannot change mail must not be left with only the block applied.
func TestChangeSenderMailIsRefusedBeforeItBlocks(t *testing.T) {
	for _, service := range []Service{basicService{}, AsAPI(basicService{}), AsAPI(ReadOnly(emptyAPI{}))} {
		if _, err := ChangeSenderMail(t.Context(), service, SenderMailPlan{Block: true}, nil); !errors.Is(err, ErrRefused) {
			t.Errorf("%T: got %v; want a refusal", service, err)
		}
	}
}
