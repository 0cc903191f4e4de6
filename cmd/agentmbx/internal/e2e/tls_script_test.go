package e2e

import (
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/agentmbx/agentmbx/relay/util/netutil/certtest"
)

// Script commands for TLS tests.
//
//	certificate SERIAL AGE  writes cert.pem and key.pem, valid for an hour around now-AGE
//	get URL                 prints the status and body of the response

func certificateScript(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: certificate SERIAL AGE")
	}
	serial, err := strconv.ParseInt(args[0], 10, 64)
	ts.Check(err)
	age, err := time.ParseDuration(args[1])
	ts.Check(err)
	ts.Check(certtest.Files{Cert: ts.MkAbs("cert.pem"), Key: ts.MkAbs("key.pem")}.Write(serial, time.Now().Add(-age)))
}

func getScript(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: get URL")
	}
	resp, err := http.Get(args[0])
	ts.Check(err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	ts.Check(err)
	fmt.Fprintf(ts.Stdout(), "%d %s\n", resp.StatusCode, body)
}
