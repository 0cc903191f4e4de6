package tui

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/charmbracelet/x/exp/golden"
)

// The window sizes of the golden views.
var (
	narrow = [2]int{80, 24}
	wide   = [2]int{160, 45}
)

// The screens of a real relay match their golden files.
func TestViews(t *testing.T) {
	t.Parallel()
	relay := newShowcase(t)
	compare := func(name, keys string, size [2]int, change ...func(*Options)) {
		t.Run(fmt.Sprintf("%s %dx%d", name, size[0], size[1]), func(t *testing.T) {
			golden.RequireEqual(t, screenshot(relay.open(t, size[0], size[1], keys, change...).fits()))
		})
	}
	for name, keys := range map[string]string{
		"overview": "1", "queues": "2", "items": "2 enter", "senders": "2 enter o", "hosts": "3", "quarantine": "4", "held items": "4 j j enter",
		"backups": "5", "jobs": "6", "log": "7", "pending": "w", "alerts": ":alerts", "conditions": ":conditions", "quotas": ":quotas", "config": ":config",
	} {
		compare(name, keys, narrow)
		compare(name, keys, wide)
	}
	for name, keys := range map[string]string{
		"overview details": "1 o", "help": "3 ?", "command line": "3 :", "item": "2 enter enter", "items marked": "2 enter space j space",
		"hold": "2 enter space space h", "flood": "2 enter o B", "filter": "2 enter / r e", "host": "3 enter", "blocked host": ":nightly-report-generator",
		"block": "3 b", "watch": "3 W", "revoke": "3 x", "unblock": ":nightly-report-generator u", "cancelled": "3 x esc", "deny list": "3 d", "deny": "3 d a",
		"alert": "4 enter", "resend": "4 s", "release a sender": "4 j j l", "discard a sender": "4 j j x", "refused push": "4 G enter",
		"backup": "5 enter", "drill": "5 l", "runs": "6 / b a c enter enter", "log entry": "7 j enter", "approve": "w a",
		"invites": ":invites", "create an invite": ":invites n", "tokens": ":tokens", "create a token": ":tokens n", "trace": "2 enter t",
		"rejections": ":rejections", "move": ":move", "maintenance": ":maintenance", "replicas": ":replicas",
	} {
		compare(name, keys, narrow)
	}
	compare("hosts", "3", [2]int{minWidth, minHeight})
	compare("hosts read-only", "3", narrow, readOnly)
	compare("overview in ASCII", "1", narrow, func(o *Options) { o.ASCII = true })
}

// Every list of a new relay says that it is empty.
func TestViewsOfANewRelay(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	var views []string
	for at := atQueues; at <= atBackups; at++ {
		views = append(views, strings.TrimSpace(r.showTab(at).drawScreen(80, 5)))
	}
	golden.RequireEqual(t, strings.Join(views, "\n\n")+"\n")
}

// Every tab says that it is loading or cannot be loaded, and keeps its data after a later error.
func TestFailuresOnEveryTab(t *testing.T) {
	t.Parallel()
	for at := range tabNames() {
		f := newFullService()
		s := newDriver(t, f)
		load := s.pressLate(fmt.Sprint(at + 1))
		s.sees("loading …")
		f.fail(errors.New("the disk does not respond"))
		s.runCmd(load)
		s.sees("Cannot load this screen:", "the disk does not respond")
		f.fail(errDisconnected)
		s.press("r").sees("Waiting for a relay", "DISCONNECTED")
		f.fail(nil)
		data := s.press("r").lacks("Waiting").drawScreen(80, 20)
		for want, err := range map[string]error{"cannot refresh": errors.New("no"), "disconnected since": errDisconnected} {
			f.fail(nil)
			s.press("r")
			f.fail(err)
			if s.press("r").sees(want); s.drawScreen(80, 20) != data {
				t.Errorf("got\n%s\nwant the last data:\n%s", s.drawScreen(80, 20), data)
			}
		}
	}
}
