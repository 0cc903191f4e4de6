package railway_test

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/railway"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

var update = flag.Bool("update", false, "write the golden files anew")

var checkTime = time.Date(2027, 3, 5, 12, 0, 0, 0, time.UTC)

// healthyFacts returns the facts of a healthy service.
func healthyFacts() railway.Facts {
	volume := railway.Folder{Path: "/data", Real: "/data", Mode: "drwx------", Owner: 10001, Uid: 10001, Free: 4 << 30, Size: 5 << 30, Mount: true, Holds: []string{`"relay.db"`}}
	return railway.Facts{
		Now: checkTime, On: true,
		Platform: railway.Platform{
			Environment: "production", Service: "relay", Deployment: "dep-2", Replica: "rep-1", Volume: "/data", VolumeName: "relay-volume",
			PublicDomain: "relay-production.up.railway.app", Port: "8080",
			Draining: 30 * time.Second, Overlap: 0, Healthcheck: 300 * time.Second, Dockerfile: "railway/Dockerfile",
		},
		Settings: railway.SettingsFacts{
			StoreDir: "/data", BackupDir: "/data/backups", Bind: "::", Port: 8080, TrustProxy: "real-ip",
			PublicURL: "https://relay-production.up.railway.app", LogFormat: "json", HasAuthority: true,
		},
		Volume: volume,
		Store:  railway.StoreFacts{Inside: true, Folder: volume, Exists: true, Backups: true},
		Key:    railway.KeyFacts{Env: "1f3a-09bc-77d0-e214", Store: "1f3a-09bc-77d0-e214"},
		Lock:   railway.LockFacts{Held: true, Holder: "pid 1 on host c0ffee, deployment dep-2", Deployment: "dep-2"},
		Relay:  railway.RelayFacts{Running: true, Version: "0.6.0"},
		Ready:  railway.ReadyFacts{Status: 200},
		Backup: railway.AgeFacts{Known: true, Last: checkTime.Add(-9 * time.Hour)},
		Drill:  railway.AgeFacts{Known: true, Last: checkTime.Add(-3 * 24 * time.Hour)},
	}
}

// withStoppedRelay returns a change that stops the relay and then applies change.
func withStoppedRelay(change func(*railway.Facts)) func(*railway.Facts) {
	return func(f *railway.Facts) {
		f.Lock, f.Relay, f.Ready = railway.LockFacts{}, railway.RelayFacts{}, railway.ReadyFacts{}
		change(f)
	}
}

// withoutStore returns a change that stops the relay, removes the store and then applies change.
func withoutStore(change func(*railway.Facts)) func(*railway.Facts) {
	return withStoppedRelay(func(f *railway.Facts) {
		f.Store.Exists, f.Key.Store, f.Backup, f.Drill = false, "", railway.AgeFacts{}, railway.AgeFacts{}
		f.Store.Folder.Holds, f.Volume.Holds = nil, nil
		change(f)
	})
}

// onDatabase is good, but with two replicas on PostgreSQL and no volume.
func onDatabase(change func(*railway.Facts)) func(*railway.Facts) {
	return func(f *railway.Facts) {
		f.Settings.Database, f.Settings.BackupURL, f.Settings.RestoreIfEmpty = true, "s3://backups/relay", true
		f.Platform.Volume, f.Platform.Overlap, f.Relay.Replicas = "", 20*time.Second, 2
		f.Volume, f.Store, f.Lock = railway.Folder{}, railway.StoreFacts{Exists: true}, railway.LockFacts{}
		change(f)
	}
}

func withAdmin(listen, trustProxy string) func(*railway.Facts) {
	return func(f *railway.Facts) { f.Settings.AdminListen, f.Settings.AdminTrustProxy = listen, trustProxy }
}

func denied(path string) error {
	return &fs.PathError{Op: "stat", Path: path, Err: syscall.EACCES}
}

var checkCases = []struct {
	name   string
	change func(*railway.Facts)
}{
	{"not on Railway", func(f *railway.Facts) { f.On = false }},
	{"nothing but a volume", func(f *railway.Facts) {
		f.Platform.Environment, f.Platform.Service, f.Platform.Deployment, f.Platform.Replica = "", "", "", ""
	}},
	{"hostile variables", func(f *railway.Facts) {
		f.Platform.Faults = []railway.Fault{{Name: railway.EnvDomain, Want: "a bare domain"}, {Name: railway.EnvDraining, Want: "a whole number of seconds, at most a day"}}
	}},
	{"mount path is none", func(f *railway.Facts) {
		f.Platform.Volume, f.Platform.Faults = "", []railway.Fault{{Name: railway.EnvVolume, Want: "an absolute path other than /"}}
	}},
	{"bucket", func(f *railway.Facts) { f.Settings.BackupURL, f.Settings.RestoreIfEmpty = "s3://backups/relay", true }},
	{"bucket that is not restored from", func(f *railway.Facts) { f.Settings.BackupURL = "s3://backups/relay" }},
	{"bucket without an identity", func(f *railway.Facts) {
		f.Settings.BackupURL, f.Settings.Recovery = "s3://backups/relay", []string{"the age identity does not match"}
	}},
	{"database", onDatabase(func(*railway.Facts) {})},
	{"database with a volume, one replica and no bucket", onDatabase(func(f *railway.Facts) {
		f.Platform.Volume, f.Relay.Replicas, f.Settings.BackupURL, f.Platform.Healthcheck = "/data", 1, "", time.Minute
	})},
	{"database of another key", onDatabase(func(f *railway.Facts) { f.Key.Env = "0000-0000-0000-0000" })},
	{"database down", onDatabase(withoutStore(func(f *railway.Facts) { f.Store.Fault = errors.New("the database is unavailable") }))},
	{"empty database", onDatabase(withoutStore(func(f *railway.Facts) { f.Settings.RestoreIfEmpty = false }))},
	{"empty database with init", onDatabase(withoutStore(func(f *railway.Facts) { f.Settings.RestoreIfEmpty, f.Settings.Init = false, true }))},
	{"public URL that never worked", func(f *railway.Facts) { f.Relay.PublicURLUnreached = "it returned status 404" }},
	{"admin domain", withAdmin("0.0.0.0:7375", "real-ip")},
	{"admin domain behind Cloudflare", withAdmin(":7375", "cloudflare")},
	{"admin domain with xff", withAdmin("[::]:7375", "xff")},
	{"admin API on the mail port", withAdmin("0.0.0.0:8080", "real-ip")},
	{"admin API on any port", withAdmin("0.0.0.0:0", "real-ip")},
	{"admin proxy without a listener", withAdmin("", "real-ip")},
	{"admin proxy with a loopback listener", withAdmin("localhost:7375", "real-ip")},
	{"admin API for a tunnel", withAdmin("127.0.0.1:7375", "")},
	{"admin API without TLS or a proxy", withAdmin("0.0.0.0:7375", "")},
	{"admin API with a certificate", func(f *railway.Facts) { f.Settings.AdminListen, f.Settings.AdminTLS = "0.0.0.0:7375", true }},
	{"admin domain with a certificate", func(f *railway.Facts) {
		withAdmin("0.0.0.0:7375", "real-ip")(f)
		f.Settings.AdminTLS = true
	}},
	{"no volume", func(f *railway.Facts) { f.Platform.Volume = "" }},
	{"volume not there", func(f *railway.Facts) { f.Volume = railway.Folder{Path: "/data", Err: fs.ErrNotExist} }},
	{"volume is a file", func(f *railway.Facts) { f.Volume = railway.Folder{Path: "/data", Err: syscall.ENOTDIR} }},
	{"volume not to be looked at", func(f *railway.Facts) { f.Volume = railway.Folder{Path: "/data", Uid: 10001, Err: denied("/data")} }},
	{"volume of root", func(f *railway.Facts) {
		f.Volume.Owner, f.Volume.Mode, f.Volume.Write = 0, "drwxr-xr-x", syscall.EACCES
	}},
	{"volume that only root reads", func(f *railway.Facts) {
		f.Volume.Owner, f.Volume.Write, f.Volume.Unread = 0, syscall.EACCES, syscall.EACCES
		f.Store = railway.StoreFacts{Inside: true, Folder: f.Volume, ExistsErr: denied("/data/relay.db"), Backups: true}
		f.Key, f.Lock, f.Relay = railway.KeyFacts{FileBad: denied("/data/relay.key")}, railway.LockFacts{Err: denied("/data/relay.lock")}, railway.RelayFacts{}
		f.Ready, f.Backup, f.Drill = railway.ReadyFacts{}, railway.AgeFacts{}, railway.AgeFacts{}
	}},
	{"store in a volume that only root reads, key set", func(f *railway.Facts) {
		f.Settings.StoreDir, f.Volume.Owner, f.Volume.Write = "/data/store", 0, syscall.EACCES
		f.Store = railway.StoreFacts{InsideErr: denied("/data/store"), Folder: f.Volume, ExistsErr: denied("/data/store"), BackupsErr: denied("/data/store")}
	}},
	{"volume that fails", func(f *railway.Facts) {
		f.Store.Exists, f.Store.ExistsErr = false, &fs.PathError{Op: "stat", Path: "/data/relay.db", Err: syscall.EIO}
	}},
	{"volume read-only", func(f *railway.Facts) { f.Volume.Write = syscall.EROFS }},
	{"volume not mounted", func(f *railway.Facts) { f.Volume.Mount = false }},
	{"volume without a name", func(f *railway.Facts) { f.Platform.VolumeName = "" }},
	{"little room", func(f *railway.Facts) { f.Volume.Free = 100 << 20 }},
	{"no room", func(f *railway.Facts) { f.Volume.Free = 31 << 20 }},
	{"room on a small volume", func(f *railway.Facts) { f.Volume.Free, f.Volume.Size = 45<<20, 100<<20 }},
	{"little room on a small volume", func(f *railway.Facts) { f.Volume.Free, f.Volume.Size = 30<<20, 100<<20 }},
	{"no room on a small volume", func(f *railway.Facts) { f.Volume.Free, f.Volume.Size = 9<<20, 100<<20 }},
	{"store beside the volume", func(f *railway.Facts) { f.Settings.StoreDir, f.Store.Inside = "/data2", false }},
	{"store behind a link to nowhere", func(f *railway.Facts) {
		f.Settings.StoreDir, f.Store.Inside, f.Store.InsideErr = "/data/store", false, errors.New("lstat /gone: no such file or directory")
	}},
	{"store folder of another", func(f *railway.Facts) {
		f.Settings.StoreDir = "/data/store"
		f.Store.Folder = railway.Folder{Path: "/data/store", Real: "/data/store", Mode: "drwx------", Uid: 10001, Write: syscall.EACCES}
	}},
	{"store folder of another, out of reach", func(f *railway.Facts) {
		f.Settings.StoreDir, f.Store.Inside, f.Store.InsideErr, f.Store.ExistsErr = "/data/store/deep", false, denied("/data/store/deep"), denied("/data/store/deep")
		f.Store.Folder = railway.Folder{Path: "/data/store", Real: "/data/store", Mode: "drwx------", Uid: 10001, Write: syscall.EACCES}
	}},
	{"store's file of another", func(f *railway.Facts) {
		f.Store.Closed, f.Lock = []railway.InaccessibleFile{{Path: "/data/relay.db", Mode: "-rw-------", Uid: 10001}}, railway.LockFacts{Err: denied("/data/relay.lock")}
	}},
	{"store's file of root, who asks", func(f *railway.Facts) {
		f.Volume.Uid, f.Store.Folder.Uid = 0, 0
		f.Store.Closed = []railway.InaccessibleFile{{Path: "/data/relay.key", Mode: "-rw-------", Uid: 10001}}
	}},
	{"first start, let", withoutStore(func(f *railway.Facts) { f.Settings.Init = true })},
	{"first start, not let", withoutStore(func(*railway.Facts) {})},
	{"another volume", withoutStore(func(f *railway.Facts) { f.Store.Folder.Holds = []string{`"backups"`, `"relay.key"`} })},
	{"a folder not yet there", withoutStore(func(f *railway.Facts) { f.Settings.StoreDir = "/data/store" })},
	{"a volume not to be read", withoutStore(func(f *railway.Facts) { f.Store.Folder.Unread = syscall.EACCES })},
	{"restore to come", withoutStore(func(f *railway.Facts) { f.Settings.RestoreFrom = "/data/backups/b.db" })},
	{"cut off", withoutStore(func(f *railway.Facts) { f.Store.CutOff = true })},
	{"init stays set", func(f *railway.Facts) { f.Settings.Init = true }},
	{"key is none", func(f *railway.Facts) { f.Key = railway.KeyFacts{EnvBad: true} }},
	{"key of another", func(f *railway.Facts) { f.Key.Env = "aaaa-bbbb-cccc-dddd" }},
	{"store that no relay opens", func(f *railway.Facts) {
		f.Key.Store, f.Store.Fault = "", errors.New("/data/relay.db: the store was written by a newer agentmbx")
	}},
	{"key set, store not looked at", func(f *railway.Facts) { f.Key.Store = "" }},
	{"key for a store to come", withoutStore(func(f *railway.Facts) { f.Settings.Init = true })},
	{"key file", func(f *railway.Facts) {
		f.Key = railway.KeyFacts{File: "1f3a-09bc-77d0-e214", Store: "1f3a-09bc-77d0-e214"}
	}},
	{"key file of another", func(f *railway.Facts) {
		f.Key = railway.KeyFacts{File: "aaaa-bbbb-cccc-dddd", Store: "1f3a-09bc-77d0-e214"}
	}},
	{"key file is none", func(f *railway.Facts) { f.Key = railway.KeyFacts{FileBad: errors.New("not a relay key")} }},
	{"key lost", func(f *railway.Facts) { f.Key = railway.KeyFacts{} }},
	{"restore to come, without a key", withoutStore(func(f *railway.Facts) {
		f.Key, f.Settings.RestoreFrom = railway.KeyFacts{}, "/data/backups/b.db"
	})},
	{"key to be made", withoutStore(func(f *railway.Facts) { f.Key, f.Settings.Init = railway.KeyFacts{}, true })},
	{"backups off the volume", func(f *railway.Facts) { f.Settings.BackupDir, f.Store.Backups = "/tmp/backups", false }},
	{"backups of another", func(f *railway.Facts) {
		f.Store.BackupsClosed = []railway.InaccessibleFile{{Path: "/data/backups", Mode: "drwx------", Uid: 10001}}
	}},
	{"backups behind a link to nowhere", func(f *railway.Facts) { f.Store.BackupsErr = errors.New("lstat /gone: no such file or directory") }},
	{"no backup yet", func(f *railway.Facts) { f.Backup.Last = time.Time{} }},
	{"old backup", func(f *railway.Facts) { f.Backup.Last = checkTime.Add(-27 * time.Hour) }},
	{"backups off, and none", func(f *railway.Facts) { f.Backup = railway.AgeFacts{Known: true, Off: true} }},
	{"backups off", func(f *railway.Facts) { f.Backup.Off = true }},
	{"backup of the future", func(f *railway.Facts) { f.Backup.Last = checkTime.Add(time.Hour) }},
	{"backup failed", func(f *railway.Facts) { f.Backup.Failed = "no room" }},
	{"backup just now", func(f *railway.Facts) { f.Backup.Last = checkTime }},
	{"old drill", func(f *railway.Facts) { f.Drill.Last = checkTime.Add(-9 * 24 * time.Hour) }},
	{"PORT not set", func(f *railway.Facts) { f.Platform.Port, f.Settings.Port = "", 7374 }},
	{"another port", func(f *railway.Facts) { f.Settings.Port = 7374 }},
	{"IPv4 only", func(f *railway.Facts) { f.Settings.Bind = "0.0.0.0" }},
	{"loopback only", func(f *railway.Facts) { f.Settings.Bind = "127.0.0.1" }},
	{"no domain", func(f *railway.Facts) { f.Platform.PublicDomain, f.Settings.PublicURL = "", "" }},
	{"no domain, with accounts", func(f *railway.Facts) {
		f.Platform.PublicDomain, f.Settings.PublicURL, f.Settings.Hosted = "", "", true
	}},
	{"domain of one's own", func(f *railway.Facts) { f.Settings.PublicURL = "https://relay.example" }},
	{"plain http", func(f *railway.Facts) { f.Settings.PublicURL = "http://relay.example" }},
	{"trust xff", func(f *railway.Facts) { f.Settings.TrustProxy = "xff" }},
	{"trust nobody", func(f *railway.Facts) { f.Settings.TrustProxy = "" }},
	{"Cloudflare in front, real-ip", func(f *railway.Facts) { f.Relay.Calls, f.Relay.Cloudflare = 20, 19 }},
	{"Cloudflare in front, nobody trusted", func(f *railway.Facts) { f.Settings.TrustProxy, f.Relay.Calls, f.Relay.Cloudflare = "", 2, 2 }},
	{"a forged header", func(f *railway.Facts) { f.Relay.Calls, f.Relay.Cloudflare = 200, 1 }},
	{"trust cloudflare", func(f *railway.Facts) { f.Settings.TrustProxy, f.Relay.Calls, f.Relay.Cloudflare = "cloudflare", 7, 7 }},
	{"trust cloudflare, and it is not there", func(f *railway.Facts) { f.Settings.TrustProxy, f.Relay.Calls = "cloudflare", 7 }},
	{"trust cloudflare, before any host", func(f *railway.Facts) { f.Settings.TrustProxy = "cloudflare" }},
	{"around Cloudflare", func(f *railway.Facts) { f.Settings.TrustProxy, f.Relay.Calls, f.Relay.Cloudflare = "cloudflare", 7, 5 }},
	{"email alerts", func(f *railway.Facts) { f.Settings.SMTPChannels = []string{"mail", "pager"} }},
	{"text logs", func(f *railway.Facts) { f.Settings.LogFormat = "text" }},
	{"no time to stop", func(f *railway.Facts) { f.Platform.Draining = -1 }},
	{"little time to stop", func(f *railway.Facts) { f.Platform.Draining = 5 * time.Second }},
	{"overlap", func(f *railway.Facts) { f.Platform.Overlap = 20 * time.Second }},
	{"overlap not set", func(f *railway.Facts) { f.Platform.Overlap = -1 }},
	{"health check not set", func(f *railway.Facts) { f.Platform.Healthcheck = -1 }},
	{"health check too short", func(f *railway.Facts) { f.Platform.Healthcheck = 30 * time.Second }},
	{"run as root", func(f *railway.Facts) { f.Platform.RunUID = "0" }},
	{"run as given", func(f *railway.Facts) { f.Platform.RunUID = "10001" }},
	{"run as another", func(f *railway.Facts) { f.Platform.RunUID, f.Volume.Uid = "10001", 0 }},
	{"no Dockerfile path", func(f *railway.Facts) { f.Platform.Dockerfile = "" }},
	{"settings that stop a start", func(f *railway.Facts) { f.Settings.Faults = []string{`PORT is "banana": want 0 to 65535`} }},
	{"a start that waits", withStoppedRelay(func(f *railway.Facts) {
		f.Ready = railway.ReadyFacts{Status: 503, Problems: []string{"the store is damaged"}}
	})},
	{"nobody there", withStoppedRelay(func(*railway.Facts) {})},
	{"another deployment has the store", func(f *railway.Facts) {
		f.Lock = railway.LockFacts{Held: true, Holder: "pid 1 on host beef, deployment dep-1", Deployment: "dep-1"}
	}},
	{"lock out of reach", withStoppedRelay(func(f *railway.Facts) { f.Lock.Err = errors.New("open /data/relay.lock: permission denied") })},
	{"socket dead", func(f *railway.Facts) {
		f.Relay, f.Ready = railway.RelayFacts{Err: errors.New("no answer")}, railway.ReadyFacts{Err: errors.New("connection refused")}
	}},
	{"open by default", func(f *railway.Facts) { f.Settings.HasAuthority, f.Relay.IsOpen = false, true }},
	{"first start without an authority", withoutStore(func(f *railway.Facts) { f.Settings.HasAuthority, f.Settings.Init = false, true })},
	{"relay not well", func(f *railway.Facts) { f.Relay.Problems = []string{"the disk is nearly full: new mail is refused"} }},
	{"not ready", func(f *railway.Facts) {
		f.Ready = railway.ReadyFacts{Status: 503, Problems: []string{"the store is being migrated"}}
	}},
	{"ready with a problem", func(f *railway.Facts) { f.Ready.Problems = []string{"the last backup failed"} }},
	{"text of many lines", func(f *railway.Facts) { f.Relay.Err = errors.New("one\n\ttwo\rthree") }},
}

// The golden file shows, for each case, the findings that differ from a healthy service's.
func TestCheckGolden(t *testing.T) {
	var b strings.Builder
	base := railway.Check(healthyFacts())
	fmt.Fprintf(&b, "== good\n%s", railway.NewReport("5c1e09d2", checkTime, base))
	for _, tt := range checkCases {
		f := healthyFacts()
		tt.change(&f)
		fmt.Fprintf(&b, "\n== %s\n", tt.name)
		list := railway.Check(f)
		var differs []railway.Finding
		for _, x := range list {
			if !slices.Contains(base, x) {
				differs = append(differs, x)
			}
			if (x.Level == railway.LevelOK) != (x.Fix == "") || x.Text == "" || strings.ContainsAny(x.Text+x.Fix, "\n\t\r") {
				t.Errorf("%s: got %+v; want a line, and a fix where it is not ok", tt.name, x)
			}
		}
		if len(differs) == 0 && len(list) == len(base) {
			t.Errorf("%s: got the findings of a good service; want others", tt.name)
		}
		b.WriteString(railway.NewReport("5c1e09d2", checkTime, differs).String())
		if missing := len(base) - len(list); missing > 0 {
			fmt.Fprintf(&b, "findings fewer: %d\n", missing)
		}
	}
	golden(t, "testdata/check.golden", b.String())
}

func TestReportJSON(t *testing.T) {
	f := healthyFacts()
	f.Settings.TrustProxy, f.Ready = "xff", railway.ReadyFacts{Status: 503}
	list := slices.DeleteFunc(railway.Check(f), func(x railway.Finding) bool { return x.Name != "trust proxy" && x.Name != "ready" && x.Name != "lock" })
	doc, err := json.MarshalIndent(railway.NewReport("5c1e09d2", checkTime, list), "", "  ")
	testkit.NoError(t, err)
	golden(t, "testdata/report.golden.json", string(doc)+"\n")
}

func golden(t *testing.T, file, got string) {
	t.Helper()
	if *update {
		testkit.NoError(t, os.WriteFile(file, []byte(got), 0o644))
	}
	want, err := os.ReadFile(file)
	testkit.NoError(t, err)
	if got != string(want) {
		t.Errorf("%s: got\n%s\nwant what is in the file (after a change on purpose: go test ./railway -update)", file, got)
	}
}
