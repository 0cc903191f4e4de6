//go:build integration && linux

package imagetest

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// A volumeSet is what Railway knows about the project's volumes.
type volumeSet struct {
	owned   []string // the volumes that the last apply left to the file's partial
	mounted string
}

// apply imitates Railway CLI 5.80.4. It deletes a volume that the partial owns, the file no longer
// declares, and no service mounted before this apply.
func (v *volumeSet) apply(resources []resource) (deleted []string) {
	var declared []string
	for _, r := range resources {
		if r.Type == "volume" {
			declared = append(declared, r.Name)
		}
	}
	for _, name := range v.owned {
		switch {
		case slices.Contains(declared, name):
		case name == v.mounted:
			declared = append(declared, name)
		default:
			deleted = append(deleted, name)
		}
	}
	v.owned, v.mounted = declared, strings.Join(slices.Collect(maps.Keys(resources[0].VolumeAttachments)), ",")
	return deleted
}

// A configOwner edits and applies railway.ts, without a deployment.
type configOwner struct {
	t       *testing.T
	clone   string
	volumes volumeSet
}

func newConfigOwner(t *testing.T) *configOwner {
	o := &configOwner{t: t, clone: t.TempDir()}
	runScript(t, o.clone, `mkdir .railway; cp "$1"/.railway/{railway.ts,package.json} .railway; ln -s "$2/node_modules" .railway`,
		repository, suiteVariable(t, "MBX_TEST_SERVICE_DIR"))
	o.applyTwice("relay-volume")
	return o
}

func (o *configOwner) edit(from, to string) {
	o.t.Helper()
	path := filepath.Join(o.clone, ".railway/railway.ts")
	text := readFile(o.t, path)
	testkit.Contains(o.t, "railway.ts", text, from)
	testkit.NoError(o.t, os.WriteFile(path, []byte(strings.Replace(text, from, to, 1)), 0o600))
}

func (o *configOwner) setVolumeName(from, to string) {
	o.t.Helper()
	o.edit(`volumeName = "`+from+`"`, `volumeName = "`+to+`"`)
}

// nameNewVolume follows the guide's section of that name.
func (o *configOwner) nameNewVolume(from, to string) {
	o.t.Helper()
	quoted(o.t, "Add the old volume's name to `keptVolumes`")
	o.edit("keptVolumes: string[] = [", `keptVolumes: string[] = ["`+from+`", `)
	o.setVolumeName(from, to)
}

// applyTwice returns the deleted volumes. The first apply may only detach one.
func (o *configOwner) applyTwice(wantMounted string) (deleted []string) {
	o.t.Helper()
	resources, err := evaluateConfig(o.clone)
	testkit.NoError(o.t, err)
	deleted = append(o.volumes.apply(resources), o.volumes.apply(resources)...)
	testkit.Equal(o.t, "the mounted volume", o.volumes.mounted, wantMounted)
	return deleted
}

func (o *configOwner) applyAndKeepAll(wantMounted string) {
	o.t.Helper()
	testkit.EqualSlices(o.t, "deleted volumes", o.applyTwice(wantMounted), nil)
}

func TestRailwayConfigKeepsVolumes(t *testing.T) {
	const first, august, september = "relay-volume", "2026-08-14 03:00 UTC", "2026-09-02 03:00 UTC"
	t.Run("two volume backups", func(t *testing.T) {
		o := newConfigOwner(t)
		o.volumes.mounted = august
		o.setVolumeName(first, august) // the first volume is listed from the start
		o.applyAndKeepAll(august)
		o.volumes.mounted = september
		o.nameNewVolume(august, september)
		o.applyAndKeepAll(september)
	})
	for name, edit := range map[string][2]string{
		"useDatabase":  {"useDatabase = false", "useDatabase = true"},
		"databaseName": {`databaseName: string = ""`, `databaseName: string = "Postgres"`},
	} {
		t.Run("to PostgreSQL and back with "+name, func(t *testing.T) {
			o := newConfigOwner(t)
			o.edit(edit[0], edit[1])
			o.applyAndKeepAll("")
			o.edit(edit[1], edit[0])
			o.nameNewVolume(first, "second")
			o.applyAndKeepAll("second")
			o.edit(edit[0], edit[1])
			o.applyAndKeepAll("")
		})
	}
	t.Run("a name that is removed", func(t *testing.T) {
		o := newConfigOwner(t)
		o.setVolumeName(first, august)
		o.edit(`["relay-volume"]`, "[]")
		testkit.EqualSlices(t, "deleted volumes", o.applyTwice(august), []string{first})
	})
}
