package config

import "testing"

func TestAdoptRetention(t *testing.T) {
	for _, c := range []struct {
		name           string
		command, relay origin
		adopts         bool
	}{
		{"not set for the command", "", "/a.yaml", true},
		{"a file that the relay's variable overrides", "/a.yaml", fromProcess, true},
		{"another file", "/a.yaml", "/b.yaml", true},
		{"the relay's file, edited", "/a.yaml", "/a.yaml", false},
		{"added to a file", "/a.yaml", "", false},
		{"the command's variable", fromProcess, "/a.yaml", false},
	} {
		s := Settings{BackupKeep: 7, retentionFrom: retentionOrigins{c.command, c.command, c.command}}
		s.AdoptRetention(Retention{Keep: 30, KeepDaily: 14, AppendOnly: true, From: retentionOrigins{c.relay, c.relay, c.relay}})
		if (s.BackupKeep == 30) != c.adopts || (s.BackupKeepDaily == 14) != c.adopts || s.S3.AppendOnly != c.adopts || s.KeepAllBackups {
			t.Errorf("%s: got %+v, keep all %t; want the relay's values: %t", c.name, s.Retention(), s.KeepAllBackups, c.adopts)
		}
	}
	s := Settings{BackupKeep: 7}
	s.AdoptRetention(Retention{})
	if !s.KeepAllBackups {
		t.Error("got the default for a store that has no value; want all backups kept")
	}
}
