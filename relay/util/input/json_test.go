package input

import (
	"encoding/json/v2"
	"errors"
	"strings"
	"testing"
	"time"
)

type document struct {
	Token string    `json:"token"`
	Count int       `json:"count"`
	At    time.Time `json:"at"`
}

const sampleJSON = "{\n\"token\": \"Zq7Xk9\",\n\"count\": \"1,000\",\n\"at\": \"1 Feb 2026\"\n}\n"

func TestJSON(t *testing.T) {
	var got document
	if err := JSON([]byte("\ufeff"+sampleJSON), &got); err != nil || got != (document{"Zq7Xk9", 1000, time.Date(2026, 2, 1, 0, 0, 0, 0, time.UTC)}) {
		t.Errorf("got %+v, %v", got, err)
	}
	for _, tt := range []struct{ old, damaged, want string }{
		{"1 Feb 2026", "01/02/2026", "line 4: at is invalid: the order of day and month"},
		{"1,000", "Zq7Xk9", "line 3: count requires an integer"},
		{`"Zq7Xk9"`, "7", "line 2: token requires a string"},
		{`"Zq7Xk9"`, "Zq7Xk9", `line 2: invalid JSON at "token"`},
		{"count", "token", `line 3: invalid JSON: "token" is set twice`},
		{"count", "max_cuont", `line 3: unknown key "max_cuont"`},
		{"count", "api_token Zq7Xk9", `line 3: unknown key "api_token …"`},
		{"count", "Zq7Xk9", `line 3: unknown key "…"`},
		{"}", "", "line 4: invalid JSON: it ends too early"},
		{"Feb", "F\xe9v", "line 4: invalid JSON: save it as UTF-8"},
	} {
		err := JSON([]byte(strings.Replace(sampleJSON, tt.old, tt.damaged, 1)), &got, json.RejectUnknownMembers(true))
		if err == nil || !strings.HasPrefix(err.Error(), tt.want) {
			t.Errorf("%q: got %v; want %s", tt.damaged, err, tt.want)
		}
	}
	for field, want := range map[string]string{"count": "line 3: count is wrong", "absent": "absent is wrong"} {
		if err := BadField([]byte(sampleJSON), field, "is wrong"); err.Error() != want {
			t.Errorf("got %v; want %s", err, want)
		}
	}
}

// Whatever replaces a part of the document, the error has a line and omits the token.
func FuzzJSON(f *testing.F) {
	for i := range len(sampleJSON) {
		f.Add(uint8(i), uint8(1), "")
		f.Add(uint8(i), uint8(0), `"`)
		f.Add(uint8(i), uint8(4), `":`)
	}
	f.Fuzz(func(t *testing.T, at, length uint8, insert string) {
		i := int(at) % len(sampleJSON)
		text := sampleJSON[:i] + insert + sampleJSON[min(i+int(length), len(sampleJSON)):]
		err := JSON([]byte(text), new(document), json.RejectUnknownMembers(true))
		if e, ok := errors.AsType[*FieldError](err); err != nil && (!ok || e.Line < 1 || strings.Contains(e.Text, "7Xk")) {
			t.Errorf("%q: got %v", text, err)
		}
	})
}
