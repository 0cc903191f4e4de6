package main

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
)

const slowestShown = 10

// notApplicable is the attribute of a case in a shared suite that its subject can never run.
const notApplicable = "not-applicable"

func readReports(paths []string) (results []event, err error) {
	for _, path := range paths {
		report, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		err = eachEvent(bytes.NewReader(report), func(e event) error {
			results = append(results, e)
			return nil
		})
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
	}
	return results, nil
}

// printSlowest prints the top-level tests that took longest. Go does not count the time of
// parallel subtests in their parent's, so it is added here.
func printSlowest(reports []string, out io.Writer) error {
	results, err := readReports(reports)
	if err != nil {
		return err
	}
	seconds, counts := map[string]float64{}, map[string]int{}
	for _, e := range results {
		if e.Test == "" {
			continue
		}
		counts[e.Action]++
		if name, _, isSubtest := strings.Cut(e.Test, "/"); !isSubtest || e.Parallel {
			seconds[e.Package+" "+name] += e.Elapsed
		}
	}
	fmt.Fprintf(out, "%d passed, %d failed, %d skipped, including subtests; the slowest:\n", counts["pass"], counts["fail"], counts["skip"])
	ids := slices.SortedFunc(maps.Keys(seconds), func(a, b string) int {
		return cmp.Or(cmp.Compare(seconds[b], seconds[a]), cmp.Compare(a, b))
	})
	for _, id := range ids[:min(len(ids), slowestShown)] {
		fmt.Fprintf(out, "%8.1f s  %s\n", seconds[id], id)
	}
	return nil
}

// audit fails if a test in the source is in none of the reports, or if a test or subtest was
// skipped in all that have it. With allowSkips, it only lists the skipped ones.
func audit(root string, reports []string, allowSkips bool, out io.Writer) error {
	tests, err := scan(root)
	if err != nil {
		return err
	}
	results, err := readReports(reports)
	if err != nil {
		return err
	}
	ran, excused, skipped := set{}, set{}, map[string]string{}
	for _, e := range results {
		switch {
		case e.Test == "":
		case e.Action == "skip":
			skipped[e.id()] = e.Output
		case e.Key == notApplicable:
			excused[e.id()] = true
		case e.Action == "pass", e.Action == "fail":
			ran[e.id()] = true
		}
	}

	missing := 0
	for _, t := range tests {
		id := t.importPath + " " + t.name
		if t.kinds["child"] {
			excused[id] = true
		} else if _, wasSkipped := skipped[id]; !wasSkipped && !ran[id] {
			fmt.Fprintln(out, "no pass ran", id)
			missing++
		}
	}
	for _, id := range slices.Sorted(maps.Keys(skipped)) {
		if ran[id] || excused[id] {
			continue
		}
		fmt.Fprintf(out, "every pass skipped %s: %s\n", id, skipped[id])
		if !allowSkips {
			missing++
		}
	}
	fmt.Fprintf(out, "%d different tests and subtests ran\n", len(ran))
	if missing > 0 {
		return fmt.Errorf("tests that ran in no pass: %d", missing)
	}
	return nil
}
