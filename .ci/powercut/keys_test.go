//go:build linux

package powercut

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	envFile = "etc/agentmbx/relay.env"
	newKeys = "etc/agentmbx/new-keys"
)

// systemctl asks the test to restart the relay, so that a power cut ends that process too.
const systemctl = `#!/bin/sh
touch "$HOME/restart"
while [ -e "$HOME/restart" ]; do sleep 0.01; done
`

// A service is a relay that has its variables in envFile, as under systemd.
type service struct {
	*machine
	relay *relay
}

func installService(m *machine, variables ...string) *service {
	variables = append(variables, "MBX_RELAY_DIR="+m.path(storeDir), "MBX_RELAY_AUTHORITY=host-key", "MBX_RELAY_INIT=true")
	m.startProgram("sh", "-ec", `cd "$0"; umask 077; mkdir -p etc/agentmbx; echo "$1" >`+envFile+`; echo "$2" >etc/passwd`,
		m.path(""), strings.Join(variables, "\n"), "agentmbx-relay:x:999:999::/:/bin/false").succeed()
	m.check(os.WriteFile(filepath.Join(m.dir, "systemctl"), []byte(systemctl), 0o700))
	m.env = append(m.env, "PATH="+m.dir+":"+os.Getenv("PATH"))
	return &service{machine: m}
}

// read returns "" for a missing file.
func (s *service) read(name string) string {
	if !s.exists(name) {
		return ""
	}
	return strings.TrimSpace(s.startProgram("cat", s.path(name)).succeed().stdout.String())
}

var assignment = regexp.MustCompile(`(?m)^(\w+)=(?:"([^"]*)"|(.*))$`)

func (s *service) variables() (env []string) {
	for _, match := range assignment.FindAllStringSubmatch(s.read(envFile), -1) {
		env = append(env, match[1]+"="+match[2]+match[3])
	}
	return env
}

func (s *service) restart() {
	if s.relay != nil && s.relay.running() {
		s.relay.stop()
	}
	shell := s.env
	s.env = slices.Concat(shell, s.variables())
	s.relay = s.startRelay()
	s.env = shell
}

// replaceKeys runs the command with the disk's etc as /etc, and returns the fingerprint that it reports.
func (s *service) replaceKeys() string {
	p := s.startProgram("unshare", "--mount", "--pid", "--kill-child", "sh", "-ec", `mount --bind "$0" /etc; exec "$@"`,
		s.path("etc"), binary, "relay", "rekey", "--relay-key", "--backup-key", "--yes", "--json")
	request := filepath.Join(s.dir, "restart")
	s.await("the end of the rekey", func() bool {
		if _, err := os.Stat(request); err == nil {
			s.restart()
			s.check(os.Remove(request))
		}
		return !p.running()
	})
	return p.field("to")
}

// After a power cut at any step, the relay starts, no key is lost, and a second run finishes the job.
func TestReplaceKeys(t *testing.T) {
	t.Parallel()
	for name, hasIdentity := range map[string]bool{"identity": true, "recipient": false} {
		repeat(t, name, func(m *machine) {
			key, keyErr := wire.GenerateKey()
			identity, recipient, identityErr := backup.GenerateIdentity(false)
			m.check(errors.Join(keyErr, identityErr))
			backupKey := "MBX_BACKUP_AGE_RECIPIENT=" + recipient
			if hasIdentity {
				backupKey = "MBX_BACKUP_AGE_IDENTITY=" + identity
			}
			s := installService(m, "MBX_RELAY_KEY="+key.Seed(), backupKey)
			s.restart()
			l := newLedger(s.relay)
			l.addHistory(s.relay)
			s.relay.stop()

			check := func(reported string) {
				s.restart()
				s.finishReplacement(key.Public(), reported)
				file := s.read(envFile)
				if !strings.Contains(file, key.Seed()) || strings.Contains(file, identity) != hasIdentity || strings.Contains(file, "REKEY_FROM") {
					m.Fatalf("an old key is lost, or the rekey is incomplete: %s", m.lastProcess())
				}
				s.checkNewIdentity(hasIdentity)
				l.epoch = s.relay.info.Epoch
				l.checkMail(s.relay)
			}
			m.sweep(procedure{rewind: true, syncs: "^fsync(dir)? etc/", prepare: s.restart, run: s.replaceKeys, check: check,
				resume: func(reported string) func() {
					check(reported)
					return func() { check(s.relay.info.RelayKey.Fingerprint()) }
				}})
		})
	}
}

// finishReplacement repeats the command if it has not finished. It must use any key that was saved or reported.
func (s *service) finishReplacement(old wire.PublicKey, want string) {
	if saved := s.read(newKeys + "/relay.key"); saved != "" && want == "" {
		key, err := wire.ParseKeyFile([]byte(saved))
		s.check(err)
		want = key.Public().Fingerprint()
	}
	if s.exists(newKeys+"/unfinished.json") || s.relay.info.RelayKey == old {
		if s.replaceKeys() == "" || s.lastRekey().wait() != 0 {
			s.Fatalf("the second run fails: %s", s.lastRekey())
		}
	}
	if got := s.relay.info.RelayKey; got == old || (want != "" && got.Fingerprint() != want) {
		s.Fatalf("got the relay key %s; want %q, and not the old one", got.Fingerprint(), want)
	}
}

func (s *service) lastRekey() *process {
	for _, p := range slices.Backward(s.processes) {
		if slices.Contains(p.cmd.Args, "rekey") {
			return p
		}
	}
	return nil
}

// checkNewIdentity requires the identity for the relay's recipient in the one place that should have it.
func (s *service) checkNewIdentity(onRelay bool) {
	file := newKeys + "/backup.key"
	if onRelay {
		file = envFile
	}
	ids, err := backup.ParseIdentities(file, []byte(s.read(file)))
	s.check(err)
	if !slices.Contains(s.variables(), "MBX_BACKUP_AGE_RECIPIENT="+backup.RecipientsOf(ids)[0]) {
		s.Fatalf("%s lacks the identity for the relay's recipient", file)
	}
}
