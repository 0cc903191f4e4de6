package worker

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func writeScript(t testing.TB, path, text string) string {
	testkit.NoError(t, os.WriteFile(path, []byte(text), 0o700))
	return path
}

// The check must agree with the system about each script.
func TestInterpreterIsChecked(t *testing.T) {
	testkit.RequireLinux(t, "other systems split the first line differently")
	dir := t.TempDir()
	t.Chdir(dir)
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	writeScript(t, "client", "#!/usr/bin/env absent\n")
	writeScript(t, "wrapper", "#!/bin/sh\n")
	for text, want := range map[string]string{
		"#!/bin/sh\n":                             "",
		"#! /bin/sh -e \n":                        "",
		"#!/bin/sh":                               "",
		"#!wrapper\n":                             "",
		"#!/usr/bin/env sh\n":                     "",
		"#!/usr/bin/env\tsh \n":                   "",
		"#!/usr/bin/env wrapper\n":                "",
		"#!/usr/bin/env -S A=1 sh -e\n":           "",
		"#!/usr/bin/env -S 'sh'\n":                "",
		"#!/usr/bin/env -S -u A sh\n":             "",
		"#!/usr/bin/env -S PATH=/bin:/usr/bin sh": "",
		"#!/bin/absent\n":                         "names an interpreter that cannot run",
		"#!sh\n":                                  "names an interpreter that cannot run",
		"#!/bin/sh\r\n":                           "Windows line endings",
		"#!/usr/bin/env sh\r\n":                   "Windows line endings",
		"#!/usr/bin/env sh -e\n":                  "env -S",
		"#!/usr/bin/env absent\n":                 `no program "absent"`,
		"#!/usr/bin/env -S A=1 absent --flag\n":   `no program "absent"`,
		"#!/usr/bin/env client\n":                 `no program "absent"`,
	} {
		script := writeScript(t, filepath.Join(dir, "script"), text)
		err, errRun := checkInterpreter(dir, []string{script}), exec.Command(script).Run()
		if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) || (errRun == nil) != (err == nil) {
			t.Errorf("%q: got %v, and %v from running it; want %q", text, err, errRun, want)
		}
	}
	testkit.Contains(t, "env as the command", fmt.Sprint(checkInterpreter(dir, []string{"env", "A=1", "client"})), `no program "absent"`)
}

func TestInterpreterThatDisappearsFailsTheWorkerAndNotItsTasks(t *testing.T) {
	r := newRig(t, "")
	dir := t.TempDir()
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	interpreter := writeScript(t, filepath.Join(dir, "runtime"), "#!/bin/sh\n")
	r.Command = []string{writeScript(t, filepath.Join(dir, "agent"), "#!/usr/bin/env runtime\n")}
	var id string
	r.Ready = func() {
		testkit.NoError(t, os.Remove(interpreter))
		id = r.send(host.Draft{})
	}
	testkit.Contains(t, "error", fmt.Sprint(r.Run(t.Context())), `no program "runtime"`)
	m := r.state(id)
	testkit.Equal(t, "the task", fmt.Sprint(m.State, " ", m.Claims, " ", m.LeasedUntil.IsZero()), "read 0 true")
}

func FuzzInterpreterLine(f *testing.F) {
	for _, line := range []string{"", " \t", "/bin/sh\r", "/usr/bin/env -S", "env -SA=1 sh -e", "\x00"} {
		f.Add(line)
	}
	f.Fuzz(func(t *testing.T, text string) {
		line := testkit.Must(readInterpreterLine(writeScript(t, filepath.Join(t.TempDir(), "script"), "#!"+text)))
		if line == "" {
			return
		}
		program, args := splitInterpreterLine(line)
		if name := envCommand(program, args); program == "" || !strings.HasPrefix(line, program) || !strings.Contains(line, name) {
			t.Errorf("%q: got the program %q and the name %q", text, program, name)
		}
	})
}
