package e2e

import (
	"fmt"
	"io"
	"net/http"

	"github.com/rogpeppe/go-internal/testscript"
)

// scrapeScript fetches a URL, with an optional bearer token, and prints the response's
// status and body.
func scrapeScript(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 1 || len(args) > 2 {
		ts.Fatalf("usage: scrape URL [TOKEN]")
	}
	q, err := http.NewRequest("GET", args[0], nil)
	ts.Check(err)
	if len(args) == 2 {
		q.Header.Set("Authorization", "Bearer "+args[1])
	}
	res, err := http.DefaultClient.Do(q)
	ts.Check(err)
	defer res.Body.Close()
	b, err := io.ReadAll(res.Body)
	ts.Check(err)
	_, err = fmt.Fprintf(ts.Stdout(), "%d\n%s", res.StatusCode, b)
	ts.Check(err)
}
