package service_test

import (
	"bytes"
	"errors"
	"io"
	"reflect"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// callWithZeroArgs calls a method of s, and returns its error.
func callWithZeroArgs(t *testing.T, s admin.API, name string) error {
	method := reflect.ValueOf(s).MethodByName(name)
	in := []reflect.Value{reflect.ValueOf(t.Context())}
	for i := 1; i < method.Type().NumIn(); i++ {
		switch typ := method.Type().In(i); typ {
		case reflect.TypeFor[io.Reader](), reflect.TypeFor[io.Writer]():
			in = append(in, reflect.ValueOf(new(bytes.Buffer)))
		default:
			in = append(in, reflect.Zero(typ))
		}
	}
	out := method.Call(in)
	err, _ := out[len(out)-1].Interface().(error)
	return err
}

// Downloads, uploads and --read-only do not pass the route table, so only the wrappers refuse them.
func TestLimitedAccessRefusesEveryWrite(t *testing.T) {
	t.Parallel()
	r := newRig(t, withoutSchedules)
	url := serveTCP(t, r.Local, r.Relay.VerifyAdminToken)
	viewer := testkit.Must(r.CreateToken(t.Context(), admin.CreateTokenAction{Action: byAnn, Name: "viewer", ReadOnly: true}))
	full, _ := r.connectAs(url, "operator")
	limited := map[string]admin.API{
		"a read-only token":              testkit.Must(api.Remote(url, viewer.Token, nil)),
		"a token for backups":            r.connectForBackups(),
		"--read-only on a stopped store": admin.ReadOnly(admintest.New(t, admintest.Options{}).Local),
		"--read-only with a full token":  admin.ReadOnly(full),
	}
	isRefusal := func(err error) bool {
		return errors.Is(err, errkind.ErrRefused) && strings.Contains(err.Error(), " access may not ")
	}
	for method := range reflect.TypeFor[admin.API]().Methods() {
		_, isWrite := reflect.TypeFor[admin.APIWriter]().MethodByName(method.Name)
		for name, service := range limited {
			mayDownload := name == "a token for backups" && method.Name == "DownloadBackup"
			want := isWrite && !mayDownload
			if err := callWithZeroArgs(t, service, method.Name); isRefusal(err) != want {
				t.Errorf("%s: %s: got %v; want a refusal: %v", name, method.Name, err, want)
			}
		}
		if err := callWithZeroArgs(t, full, method.Name); isRefusal(err) {
			t.Errorf("a full token: %s: got %v; want no refusal of its access", method.Name, err)
		}
	}
}
