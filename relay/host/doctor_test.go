package host

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var update = flag.Bool("update", false, "rewrite testdata/doctor/*.golden")

// doctor runs Doctor with the host's home and clock.
func (h *testHost) doctor() Diagnosis { return Doctor(context.Background(), h.opts) }

// checker runs the doctor with a fake file system state. The disk has plenty of space at first.
type checker struct {
	opts     Options
	free     func(dir string) (int64, error)
	writable func(path string) error
}

func newChecker(o Options) *checker {
	return &checker{opts: o, free: func(string) (int64, error) { return 1 << 40, nil }}
}

func (c *checker) run(ctx context.Context) Diagnosis {
	o := c.opts.doctorOptions()
	o.FreeBytes, o.Writable = c.free, c.writable
	return diagnose(ctx, o)
}

// checksOf returns the checks with the given level and name.
func checksOf(d Diagnosis, level Level, name string) (found []Check) {
	for _, c := range d.Checks {
		if c.Level == level && c.Name == name {
			found = append(found, c)
		}
	}
	return found
}

// hasCheck fails the test unless d has a check with this level and name whose text or fix
// contains all of parts.
func hasCheck(t testing.TB, d Diagnosis, level Level, name string, parts ...string) {
	t.Helper()
	for _, c := range checksOf(d, level, name) {
		all := c.Text + "\n" + c.Fix
		missing := false
		for _, p := range parts {
			missing = missing || !strings.Contains(all, p)
		}
		if !missing {
			return
		}
	}
	t.Errorf("got\n%swant %s %s with %q", d, level, name, parts)
}

func noCheck(t testing.TB, d Diagnosis, level Level, name string) {
	t.Helper()
	if found := checksOf(d, level, name); len(found) > 0 {
		t.Errorf("got %q; want no %s %s", found, level, name)
	}
}

// golden compares d with its golden file. standIns holds pairs of a random string and the
// placeholder that replaces it.
func golden(t *testing.T, name string, d Diagnosis, standIns ...string) {
	t.Helper()
	for _, c := range d.Checks {
		if c.Fix == "" && (c.Level == LevelWarn || c.Level == LevelFail) {
			t.Errorf("%s %s %q: got no fix", c.Level, c.Name, c.Text)
		}
	}
	got := d.String()
	for i := 0; i < len(standIns); i += 2 {
		if standIns[i] != "" {
			got = strings.ReplaceAll(got, standIns[i], standIns[i+1])
		}
	}
	got = regexp.MustCompile(`127\.0\.0\.1:\d{2,}`).ReplaceAllString(got, "ADDR")
	got = regexp.MustCompile(`\buid \d+|chown -R \d+`).ReplaceAllStringFunc(got, func(s string) string { return s[:strings.LastIndex(s, " ")] + " UID" })
	got = regexp.MustCompile(`host\.db \(\d+ KiB\)`).ReplaceAllString(got, "host.db (SIZE)")
	path := filepath.Join("testdata", "doctor", name+".golden")
	if *update {
		testkit.NoError(t, os.MkdirAll(filepath.Dir(path), 0o755))
		testkit.NoError(t, os.WriteFile(path, []byte(got), 0o644))
		return
	}
	want, err := os.ReadFile(path)
	testkit.NoError(t, err)
	if got != string(want) {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

func TestDoctorOnAnEnrolledHost(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	leaveAtRelay(w, alpha, "hello")
	addQuarantined(alpha, "rejected:undecryptable body", 1)
	d := alpha.doctor()
	hasCheck(t, d, LevelOK, "relay", "enrolled at "+w.relay.url, w.relay.Key.Public().Fingerprint(), alpha.relayRow().Epoch)
	hasCheck(t, d, LevelInfo, "relay-mail", "1 message accepted by the relay")
	hasCheck(t, d, LevelWarn, "quarantine", "1 item", "undecryptable body", "agentmbx relay quarantine")
	testkit.Equal(t, "healthy", d.Healthy, true)
}

func TestDoctorWarnsAboutARefusedSealingKey(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	msg := alpha.send(beta, "hello")
	w.relay.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		if in.URL.Path == "/v2/relay/enc-key" && in.Method == http.MethodGet {
			// Serve only a v1 key, without an expiring advertisement, as an older host would publish.
			k := beta.self.Keyring()
			fmt.Fprintf(out, `{"host":"beta","host_pubkey":%q,"enc_pub":%q,"sig":%q}`, beta.Key(), k.Enc.Public(), k.Key.Sign(wire.EncKeyV1Payload("beta", k.Enc.Public())))
			return
		}
		relay.ServeHTTP(out, in)
	})
	alpha.lanFailedTwice()
	testkit.Equal(t, "accepted", alpha.relayPassOnly().Accepted, 0)
	d := alpha.doctor()
	hasCheck(t, d, LevelWarn, "sealing-key", "beta", "unsigned: a v1 key only")

	w.relay.intercept(nil)
	alpha.lanFailedTwice()
	testkit.Equal(t, "accepted from an honest relay", alpha.relayPassOnly().Accepted, 1)
	testkit.Equal(t, "state", alpha.sentState(msg), "relay-accepted")
	noCheck(t, alpha.doctor(), LevelWarn, "sealing-key")
}

func TestDoctorOnAHostThatTheRelayRevoked(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(false)
	alpha.send(beta, "hello")
	alpha.lanFailedTwice()
	enrolAndRevoke(w, alpha)
	testkit.Equal(t, "state", alpha.relayRow().State, hostdb.RelayEnrolFailed)
	d := alpha.doctor()
	hasCheck(t, d, LevelWarn, "relay", "not enrolled", "403", "revoked")
	hasCheck(t, d, LevelFail, "relay-mail", "1 message is queued")
	noCheck(t, d, LevelOK, "relay")
	testkit.Equal(t, "healthy", d.Healthy, false)
}

func TestDoctorAndThePinnedKey(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	first := w.relay.Key.Public().Fingerprint()
	setRelay(alpha, strings.ToUpper(strings.ReplaceAll(first, "-", "")))
	alpha.tick()
	hasCheck(t, alpha.doctor(), LevelOK, "relay", "its key "+first+" is pinned with --key")

	replaceRelayKey(w)
	second := w.relay.Key.Public().Fingerprint()
	alpha.tick()
	d := alpha.doctor()
	hasCheck(t, d, LevelFail, "relay", second, first, "agentmbx relay set "+w.relay.url+" --key "+second)
	testkit.Equal(t, "healthy", d.Healthy, false)

	setRelay(alpha, second)
	noCheck(t, alpha.doctor(), LevelFail, "relay")
	alpha.tick()
	d = alpha.doctor()
	noCheck(t, d, LevelFail, "relay")
	hasCheck(t, d, LevelOK, "relay", "its key "+second+" is pinned with --key")
}

func TestDoctorAndAKeyExpectedUnseen(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	served := w.relay.Key.Public().Fingerprint()
	wrong := testkit.Must(wire.GenerateKey()).Public().Fingerprint()
	w.relay.Stop()
	setRelay(alpha, wrong)
	d := alpha.doctor()
	testkit.Equal(t, "healthy before the relay was reached", d.Healthy, true)
	hasCheck(t, d, LevelInfo, "relay", wrong)

	w.relay.Start()
	alpha.tick()
	testkit.Equal(t, "pinned", alpha.relayRow().Key.IsZero(), true)
	hasCheck(t, alpha.doctor(), LevelFail, "relay", served, wrong, "agentmbx relay set "+w.relay.url+" --key "+served)

	w.relay.Stop()
	setRelay(alpha, served) // the owner corrects the key while the relay is down
	noCheck(t, alpha.doctor(), LevelFail, "relay")
	w.relay.Start()
	alpha.tick()
	hasCheck(t, alpha.doctor(), LevelOK, "relay", served+" is pinned with --key")
}

func TestDoctorWarnsAboutARejectedRePush(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	msg := leaveAtRelay(w, alpha, "hello")
	alpha.sql("UPDATE relay_sent SET state = 'repush' WHERE msg = ?", msg)
	testkit.NoError(t, alpha.db.Write(context.Background(), func(t *hostdb.Tx) error {
		return alpha.markUndelivered(t, msg, "beta", "rejected", "the host refused it")
	}))
	testkit.Equal(t, "state", alpha.sentState(msg), "rejected")
	hasCheck(t, alpha.doctor(), LevelWarn, "relay-mail", "1 resent message rejected")
}

func TestDiagnosisAsJSON(t *testing.T) {
	t.Parallel()
	d := Diagnosis{Home: "/h", Host: "alpha", Fingerprint: "f", Healthy: true, Checks: []Check{
		{Level: LevelInfo, Name: "relay", Text: "not set"}, {Level: LevelWarn, Name: "disk", Text: "low", Fix: "make room"},
	}}
	testkit.Equal(t, "json", string(testkit.Must(json.Marshal(d))), `{"home":"/h","host":"alpha","fingerprint":"f","healthy":true,"checks":[`+
		`{"level":"info","name":"relay","text":"not set"},{"level":"warn","name":"disk","text":"low","fix":"make room"}]}`)
}

// Doctor finds the pinned relay even if the environment spells its URL differently.
func TestDoctorFindsThePinnedRelay(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	setRelay(alpha, w.relay.Key.Public().Fingerprint())
	alpha.opts.RelayURL = w.relay.url + "/"
	alpha.reopen()
	testkit.Equal(t, "relay", alpha.relayURL(), w.relay.url)
	replaceRelayKey(w)
	alpha.tick()
	hasCheck(t, alpha.doctor(), LevelFail, "relay", w.relay.Key.Public().Fingerprint())
}

func TestDoctorRecognisesARevocationByItsCode(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	advisesRestore := func(response string) bool {
		w.relay.on(http.MethodPost, "/v1/relay/enrol", refusing(http.StatusForbidden, response))
		w.clock.Advance(time.Hour)
		testkit.Equal(t, "state", alpha.tick().Relay.State, hostdb.RelayEnrolFailed)
		return strings.Contains(alpha.doctor().String(), "restore the newest keys.json")
	}
	testkit.Equal(t, "with the code", advisesRestore(`{"error":"no","code":"REVOKED"}`), true)
	testkit.Equal(t, "with the word in the text", advisesRestore(`{"error":"your licence is REVOKED","code":"OTHER"}`), false)
}

func TestDoctorsAdviceDoesNotDependOnTheStoredText(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	alpha.opts.RelayURL = strings.Replace(w.relay.url, "http:", "https:", 1)
	alpha.reopen()
	alpha.tick()
	testkit.Equal(t, "rows", alpha.sql("UPDATE relays SET detail = 'reworded'"), 1)
	hasCheck(t, alpha.doctor(), LevelWarn, "relay", "reworded", "does not serve HTTPS")
}

// Version 0.7.0 stores a new state without its cause.
func TestDoctorIgnoresTheCauseOfAnEarlierState(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	alpha.opts.RelayURL = strings.Replace(w.relay.url, "http:", "https:", 1)
	alpha.reopen()
	alpha.tick()
	testkit.Equal(t, "rows", alpha.sql("UPDATE relays SET state = ?, detail = ''", hostdb.RelayQuarantineFull), 1)
	hasCheck(t, alpha.doctor(), LevelFail, "relay", "quarantine")
}
