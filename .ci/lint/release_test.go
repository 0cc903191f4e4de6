package lint

import (
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// The files and the version variable that .goreleaser.yaml names must exist. `make
// release-check` validates its syntax.
func TestGoReleaserNamesWhatIsThere(t *testing.T) {
	t.Parallel()
	var c struct {
		Before struct{ Hooks []string }
		Builds []struct {
			Main    string
			Ldflags []string
			Env     []string
			Flags   []string
		}
		Archives []struct {
			Files []struct{ Src string }
		}
	}
	if err := yaml.Unmarshal([]byte(read(t, ".goreleaser.yaml").text), &c); err != nil {
		t.Fatal(err)
	}
	const prepare = ".ci/package/prepare"
	if !strings.Contains(strings.Join(c.Before.Hooks, "\n"), prepare) {
		t.Errorf("no hook runs %s", prepare)
	}
	hooks := read(t, prepare).text
	set := regexp.MustCompile(`-X main\.([a-zA-Z]+)=`)
	if len(c.Builds) == 0 || len(c.Archives) == 0 {
		t.Fatalf("got %d builds, %d archives; want some", len(c.Builds), len(c.Archives))
	}
	for _, build := range c.Builds {
		m := set.FindStringSubmatch(strings.Join(build.Ldflags, " "))
		if m == nil {
			t.Fatalf("ldflags %q set no version", build.Ldflags)
		}
		// -X cannot override a computed initial value, so require a plain declaration.
		if !declares(t, path.Clean(build.Main), "var "+m[1]+" string") {
			t.Errorf("%s has no `var %s string`, which -X main.%s sets", build.Main, m[1], m[1])
		}
		for _, want := range []string{"CGO_ENABLED=0", "-trimpath"} {
			if !strings.Contains(strings.Join(append(build.Env, build.Flags...), " "), want) {
				t.Errorf("a release is built without %s", want)
			}
		}
	}
	for _, a := range c.Archives {
		for _, f := range a.Files {
			if made := strings.TrimSuffix(f.Src, "/*"); strings.HasPrefix(made, "dist-files/") {
				if !strings.Contains(hooks, made) {
					t.Errorf("%s goes into an archive and no hook makes it", f.Src)
				}
				continue
			}
			found, err := filepath.Glob(filepath.Join(root, f.Src))
			if err != nil || len(found) == 0 {
				t.Errorf("%s goes into an archive and is not there (%v)", f.Src, err)
			}
		}
	}
}

// The installed manual must have every page, and every file in docs that a page links to.
func TestManualIsComplete(t *testing.T) {
	t.Parallel()
	list := exec.CommandContext(t.Context(), "sh", ".ci/package/manual", "list")
	list.Dir = root
	out, err := list.Output()
	if err != nil {
		t.Fatal(err)
	}
	installed := strings.Fields(string(out))
	forTests := func(name string) bool { return isGo(name) || isTestdata(name) }
	if i := slices.IndexFunc(installed, forTests); i >= 0 {
		t.Errorf("the manual includes %s; want no tests", installed[i])
	}

	inDocs := func(name string) bool { return strings.HasPrefix(name, "docs/") && !forTests(name) }
	link := regexp.MustCompile(`(?:\]\(|src=")([\w./-]+\.\w+)[#)"]`)
	want := []string{"LICENSE"}
	for _, page := range readAll(t, isPage) {
		want = append(want, page.name)
		for _, m := range link.FindAllStringSubmatch(page.text, -1) {
			if target := path.Join(path.Dir(page.name), m[1]); inDocs(target) && !isPage(target) {
				want = append(want, target)
			}
		}
	}
	for _, name := range want {
		if !slices.Contains(installed, name) {
			t.Errorf(".ci/package/manual leaves out %s", name)
		}
	}
}

// make vulncheck checks the image's Go version, so releases must use the same one.
func TestOneReleaseToolchain(t *testing.T) {
	t.Parallel()
	image := regexp.MustCompile(`(?m)^FROM golang:(\d+\.\d+\.\d+)-`).FindStringSubmatch(read(t, "railway/Dockerfile").text)
	if image == nil {
		t.Fatal("railway/Dockerfile pins no Go patch release")
	}
	var release struct {
		Env    []string
		Before struct{ Hooks []string }
	}
	if err := yaml.Unmarshal([]byte(read(t, ".goreleaser.yaml").text), &release); err != nil {
		t.Fatal(err)
	}
	if want := "GOTOOLCHAIN=go" + image[1]; !slices.Contains(release.Env, want) {
		t.Errorf(".goreleaser.yaml: got env %q; want %s, as in railway/Dockerfile", release.Env, want)
	}
	if want := "https://go.dev/dl/go" + image[1] + "."; !strings.Contains(read(t, "docs/deploy/install.md").text, want) {
		t.Errorf("docs/deploy/install.md does not install Go %s, as in railway/Dockerfile", image[1])
	}
	if !slices.Contains(release.Before.Hooks, "make vulncheck") {
		t.Error(".goreleaser.yaml does not run make vulncheck")
	}
	needsPatch := regexp.MustCompile(`(?m)^(toolchain |go \d+\.\d+\.[1-9]).*`)
	for _, name := range []string{"go.mod", ".ci/package/go.mod"} {
		if line := needsPatch.FindString(read(t, name).text); line != "" {
			t.Errorf("%s has %q; want make test and make package to work with any patch release", name, line)
		}
	}
}

// declares reports whether a Go file in dir has exactly this line.
func declares(t *testing.T, dir, line string) bool {
	t.Helper()
	files := readAll(t, func(name string) bool { return isCode(name) && path.Dir(name) == dir })
	return slices.ContainsFunc(files, func(f file) bool { return strings.Contains(f.text, "\n"+line+"\n") })
}

// The program, the protocol reference and the changelog must name the same version.
func TestOneVersion(t *testing.T) {
	t.Parallel()
	get := func(name, form string) string {
		m := regexp.MustCompile(form).FindStringSubmatch(read(t, name).text)
		if m == nil {
			t.Fatalf("%s: nothing like %s", name, form)
		}
		return m[1]
	}
	want := get("cmd/agentmbx/internal/cmdutil/version.go", `const Development = "([^"]+)"`)
	for name, form := range map[string]string{
		"docs/CHANGELOG.md":          `(?m)^## \[([0-9.]+)\] - (?:Unreleased|[0-9]{4}-[0-9]{2}-[0-9]{2})$`,
		"docs/reference/protocol.md": `It describes version ([0-9.]+[0-9]),`,
	} {
		if got := get(name, form); got != want {
			t.Errorf("%s begins with version %s; the program's is %s", name, got, want)
		}
	}
}

// Each release in the changelog must begin with its upgrade steps, and have its other sections in
// order. Only the newest may be unreleased. The oldest has nothing to upgrade from.
func TestChangelogForm(t *testing.T) {
	t.Parallel()
	title := regexp.MustCompile(`^\[([0-9]+\.[0-9]+\.[0-9]+)\] - (Unreleased|[0-9]{4}-[0-9]{2}-[0-9]{2})$`)
	section := regexp.MustCompile(`(?m)^### (.*)$`)
	releases := strings.Split(read(t, "docs/CHANGELOG.md").text, "\n## ")[1:]
	if len(releases) == 0 {
		t.Error("docs/CHANGELOG.md has no version")
	}
	for i, release := range releases {
		heading, text, _ := strings.Cut(release, "\n")
		m := title.FindStringSubmatch(heading)
		if m == nil {
			t.Errorf("docs/CHANGELOG.md: got the heading %q; want a version and a date", heading)
			continue
		}
		version, date := m[1], m[2]
		if i > 0 && date == "Unreleased" {
			t.Errorf("docs/CHANGELOG.md: %s is unreleased, but is not the newest version", version)
		}

		var got []string
		for _, m := range section.FindAllStringSubmatch(text, -1) {
			got = append(got, m[1])
		}
		var want []string
		if i < len(releases)-1 {
			want = append(want, "Upgrade steps")
		}
		for _, optional := range []string{"What is new", "Security", "Roll back from " + version} {
			if slices.Contains(got, optional) {
				want = append(want, optional)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("docs/CHANGELOG.md: %s: got the sections %q; want %q", version, got, want)
		}
	}
}
