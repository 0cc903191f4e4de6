package config

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/clitest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestContextErrors(t *testing.T) {
	for file, want := range map[string]string{
		"":                        "f:1: the file is empty",
		"hunter2":                 "f:1: expected key: value",
		"current: a\ncurrent: b":  "f:2: current is set twice",
		"current: hunter2 x":      "f:1: expected the name",
		"contexts:\n\t- hunter2":  "f:2: invalid YAML",
		"contexts: hunter2":       "f:1: expected a list",
		"contexts:\n- hunter2: a": "f:2: unknown key",
		"contexts:\n- name: a":    "f:2: a context requires either",
		"contexts:\n- name: a\n  token_file: hunter2":                        "f:3: expected a path",
		"contexts:\n- {name: a, url: 'https://u:hunter2@h', token_file: /t}": "f:2: the URL must not",
		"contexts:\n- {name: a, store_dir: /a}\n- {name: a, store_dir: /b}":  "f:3: an earlier context",
	} {
		if _, err := parseContexts("f", []byte(file)); err == nil || !strings.HasPrefix(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%q: got %v; want %q, without the secret", file, err, want)
		}
	}
}

func TestConcurrentContextUpdates(t *testing.T) {
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	var group sync.WaitGroup
	for i := range 10 {
		group.Go(func() {
			if err := UpdateContexts(t.Context(), false, func(cs *Contexts) error {
				cs.List = append(cs.List, Context{Name: fmt.Sprint(i), StoreDir: "/a"})
				return nil
			}); err != nil {
				t.Error(err)
			}
		})
	}
	group.Wait()
	if cs, err := ReadContexts(); err != nil || len(cs.List) != 10 {
		t.Errorf("got %v, %v; want 10 contexts", cs, err)
	}
}

func TestContextsSurviveAFullDisk(t *testing.T) {
	dir := testkit.SmallVolume(t, 1)
	t.Setenv("XDG_CONFIG_HOME", dir)
	use := func(name string) error {
		return UpdateContexts(t.Context(), false, func(cs *Contexts) error { cs.Current = name; return nil })
	}
	if err := use("a"); err != nil {
		t.Fatal(err)
	}
	clitest.FillVolume(t, dir+"/filler")
	if err := use("b"); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("got %v; want a full disk", err)
	}
	if cs, err := ReadContexts(); err != nil || cs.Current != "a" {
		t.Errorf("got %v, %v; want the earlier file", cs, err)
	}
}

// An accepted file has only contexts that select a relay.
func FuzzParseContexts(f *testing.F) {
	f.Add("\ufeffcurrent: a\r\ncontexts:\r\n- {name: a, url: 'https://h', token_file: &t /t}\r\n- {name: b, store-dir: *t}")
	f.Fuzz(func(t *testing.T, file string) {
		cs, err := parseContexts("f", []byte(file))
		for _, c := range cs.List {
			found, _ := cs.Find(c.Name)
			usable := found == c && filepath.IsAbs(c.StoreDir+c.TokenFile)
			if err == nil && !usable {
				t.Errorf("got %+v; want a unique name and an absolute path", c)
			}
		}
	})
}
