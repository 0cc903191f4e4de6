package compat

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
)

// rawRefusal matches the words with which a release's decoders and router refuse what they do not know.
var rawRefusal = regexp.MustCompile(`unknown (object member|parameter|field)|no parameter|no such (call|admin API endpoint)`)

// TestReleaseRefusalSuggestsAnUpgrade sends each field of each admin call to the release. A
// failure means that lastAddedField in admin/api must be raised.
func TestReleaseRefusalSuggestsAnUpgrade(t *testing.T) {
	t.Parallel()
	s := newSandbox(t, release)
	s.startRelay()
	client := reflect.ValueOf(api.At(filepath.Join(s.dir, "relay")))
	sent := 0
	for method := range reflect.TypeFor[admin.API]().Methods() {
		for field, args := range argumentsByField(t.Context(), method.Type) {
			results := client.MethodByName(method.Name).Call(args)
			text := fmt.Sprint(results[len(results)-1].Interface())
			if rawRefusal.MatchString(text) && !strings.Contains(text, "upgrade the relay") {
				t.Errorf("%s with %s: got %q; want the advice to upgrade", method.Name, field, text)
			}
			sent++
		}
	}
	if sent < 250 {
		t.Errorf("sent %d requests; want at least 250", sent)
	}
}

// argumentsByField returns a call's arguments with zero values, and again with each field set alone.
func argumentsByField(ctx context.Context, call reflect.Type) map[string][]reflect.Value {
	zeroArguments := func() []reflect.Value {
		args := []reflect.Value{reflect.ValueOf(ctx)}
		for i := 1; i < call.NumIn(); i++ {
			arg := reflect.New(call.In(i)).Elem()
			if arg.Type() == reflect.TypeFor[io.Reader]() {
				arg.Set(reflect.ValueOf(strings.NewReader("x")))
			}
			args = append(args, arg)
		}
		return args
	}
	byField := map[string][]reflect.Value{"no field": zeroArguments()}
	for i := range call.NumIn() {
		if call.In(i).Kind() != reflect.Struct {
			continue
		}
		for _, field := range reflect.VisibleFields(call.In(i)) {
			if field.IsExported() && !field.Anonymous {
				args := zeroArguments()
				fill(args[i].FieldByIndex(field.Index))
				byField[field.Name] = args
			}
		}
	}
	return byField
}

// fill gives v, and everything in it, a value that is not zero.
func fill(v reflect.Value) {
	switch v.Interface().(type) {
	case time.Time:
		v.Set(reflect.ValueOf(time.Unix(1, 0)))
		return
	case json.RawMessage:
		v.SetBytes([]byte("{}"))
		return
	}
	switch v.Kind() {
	case reflect.String:
		v.SetString("x")
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem())
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0))
	case reflect.Array:
		fill(v.Index(0))
	case reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(reflect.Zero(v.Type().Key()), reflect.Zero(v.Type().Elem()))
	case reflect.Struct:
		for _, field := range v.Fields() {
			if field.CanSet() {
				fill(field)
			}
		}
	default:
		v.Set(reflect.ValueOf(1).Convert(v.Type()))
	}
}
