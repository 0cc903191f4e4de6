package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
)

// An event is a line from go test -json. A report has attributes, and the ends of tests and packages.
type event struct {
	Action  string
	Package string
	Test    string  `json:",omitempty"`
	Elapsed float64 `json:",omitempty"`
	Output  string  `json:",omitempty"` // in a report, the reason for a skip
	Key     string  `json:",omitempty"` // from T.Attr

	Parallel bool `json:",omitempty"` // only in a report
}

func (e event) id() string { return e.Package + " " + e.Test }

// isVerdict reports whether line is the one that gives the result of the test that e ends.
func (e event) isVerdict(line string) bool {
	return strings.HasPrefix(strings.TrimSpace(line), "--- "+strings.ToUpper(e.Action)+": "+e.Test+" (")
}

// eachEvent calls handle for the events in r, until the first error.
func eachEvent(r io.Reader, handle func(event) error) error {
	events := json.NewDecoder(r)
	for {
		var e event
		err := events.Decode(&e)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if err := handle(e); err != nil {
			return err
		}
	}
}

// record runs go test -json, and appends the results to the report. Like go test without -v,
// it prints a line for each package and the output of what failed.
func record(cmd *exec.Cmd, report string, out io.Writer) (err error) {
	file, err := os.OpenFile(report, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o666)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	events, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	r := recorder{report: json.NewEncoder(file), out: out, output: map[string][]string{}, parallel: set{}}
	err = eachEvent(events, r.handle)
	_, errRest := io.Copy(out, events) // after an error, go test would block on the pipe
	return errors.Join(err, errRest, cmd.Wait())
}

type recorder struct {
	report   *json.Encoder
	out      io.Writer
	output   map[string][]string // the lines of each test and package that has not ended
	parallel set
}

func (r recorder) handle(e event) error {
	switch e.Action {
	case "build-output":
		fmt.Fprint(r.out, e.Output)
	case "output":
		if !strings.HasPrefix(e.Output, "=== ") {
			r.output[e.id()] = append(r.output[e.id()], e.Output)
		}
	case "pause":
		r.parallel[e.id()] = true
	case "attr":
		return r.report.Encode(e)
	case "pass", "fail", "skip":
		return r.end(e)
	}
	return nil
}

func (r recorder) end(e event) error {
	lines := r.output[e.id()]
	delete(r.output, e.id())
	e.Parallel = r.parallel[e.id()]
	// Go attributes a timeout or a crash to the test that ended last, even if that one passed.
	if i := slices.IndexFunc(lines, e.isVerdict); i >= 0 && e.Action != "fail" {
		pkg := event{Package: e.Package}.id()
		r.output[pkg] = append(r.output[pkg], lines[i+1:]...)
		lines = lines[:i+1]
	}
	switch {
	case e.Action == "fail":
		if e.Test == "" {
			r.printUnfinished(e.Package)
		}
		fmt.Fprint(r.out, strings.Join(lines, ""))
	case e.Test == "" && len(lines) > 0:
		fmt.Fprint(r.out, lines[len(lines)-1])
	case e.Action == "skip" && len(lines) > 1:
		e.Output = strings.TrimSpace(lines[len(lines)-2]) // the last line is "--- SKIP"
	}
	return r.report.Encode(e)
}

// printUnfinished prints the output of the tests that a panic or timeout cut short.
func (r recorder) printUnfinished(pkg string) {
	for _, id := range slices.Sorted(maps.Keys(r.output)) {
		if name, ok := strings.CutPrefix(id, pkg+" "); ok {
			fmt.Fprintf(r.out, "--- output of %s:\n%s", name, strings.Join(r.output[id], ""))
			delete(r.output, id)
		}
	}
}
