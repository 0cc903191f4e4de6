// Command package builds the .deb that .goreleaser.yaml defines, with the library that
// GoReleaser uses, and writes it to dist. Run it with make package.
//
// It reads only the settings that the file uses. The goreleaser suite fails if its package
// differs from GoReleaser's.
package main

import (
	"bytes"
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/goreleaser/nfpm/v2"
	"github.com/goreleaser/nfpm/v2/deb"
	"github.com/goreleaser/nfpm/v2/files"
	"go.yaml.in/yaml/v3"
)

const (
	definitionFile = ".goreleaser.yaml"
	versionFile    = "cmd/agentmbx/internal/cmdutil/version.go"

	// program is also where prepare puts its local build, which go keeps if the platform is the same.
	program = "dist-files/agentmbx"
)

var (
	developmentVersion = regexp.MustCompile(`const Development = "([^"]+)"`)
	releaseVersion     = regexp.MustCompile(`^(0|[1-9]\d*)(\.(0|[1-9]\d*)){2}(-[0-9A-Za-z.]+)?(\+[0-9A-Za-z.]+)?$`)
)

// definition is the part of .goreleaser.yaml that describes the .deb.
type definition struct {
	Name   string `yaml:"project_name"`
	Builds []struct {
		Main, Binary                string
		Env, Flags, Ldflags, Goarch []string
	}
	Packages []struct {
		nfpm.Info `yaml:",inline"`
		Bindir    string
		Overrides map[string]struct{ Dependencies, Recommends []string }
	} `yaml:"nfpms"`
}

func main() {
	root := flag.String("root", ".", "the repository's root")
	arch := flag.String("arch", "", "the GOARCH of the package")
	version := flag.String("version", "", "the version (default: the source's version and the time)")
	flag.Parse()
	if err := run(*root, *arch, *version); err != nil {
		fmt.Fprintln(os.Stderr, "package:", err)
		os.Exit(1)
	}
}

func run(root, arch, requestedVersion string) error {
	if err := os.Chdir(root); err != nil {
		return err
	}
	now := time.Now().UTC()
	date := now.Format(time.RFC3339)
	version, err := chooseVersion(requestedVersion, now)
	if err != nil {
		return err
	}
	d, err := readDefinition(version, date)
	if err != nil {
		return err
	}
	if supported := d.Builds[0].Goarch; !slices.Contains(supported, arch) {
		return fmt.Errorf("GOARCH is %q: use %s", arch, strings.Join(supported, " or "))
	}
	if err := d.build(arch, version, date); err != nil {
		return err
	}
	return writePackage(d.packageInfo(arch, version))
}

// chooseVersion returns the requested version, or else the source's version with the time
// as build metadata. apt skips a version that is already installed, so every build needs a
// higher one, even of the same commit with a newer Go. The program does not print the metadata.
func chooseVersion(requested string, now time.Time) (string, error) {
	if requested != "" {
		version := strings.TrimPrefix(requested, "v")
		if !releaseVersion.MatchString(version) {
			return "", fmt.Errorf("VERSION is %q: use the form 1.2.3 or 1.2.3-rc.1", requested)
		}
		return version, nil
	}
	source, err := os.ReadFile(versionFile)
	if err != nil {
		return "", err
	}
	m := developmentVersion.FindSubmatch(source)
	if m == nil {
		return "", fmt.Errorf("%s does not declare Development", versionFile)
	}
	return string(m[1]) + "+" + now.Format("20060102150405"), nil
}

func readDefinition(version, date string) (*definition, error) {
	text, err := os.ReadFile(definitionFile)
	if err != nil {
		return nil, err
	}
	templates := strings.NewReplacer("{{ .Version }}", version, "{{ .CommitDate }}", date)
	var d definition
	if err := yaml.Unmarshal([]byte(templates.Replace(string(text))), &d); err != nil {
		return nil, fmt.Errorf("%s: %w", definitionFile, err)
	}
	if len(d.Builds) != 1 || len(d.Packages) != 1 {
		return nil, fmt.Errorf("%s must have one entry in builds and one in nfpms", definitionFile)
	}
	return &d, nil
}

// build fills dist-files with the generated files and the program for Linux.
func (d *definition) build(arch, version, date string) error {
	b := d.Builds[0]
	env := append([]string{"GOOS=linux", "GOARCH=" + arch}, b.Env...)
	// go build fails in a clone that git refuses to read, such as another user's.
	if exec.Command("git", "rev-parse", "HEAD").Run() != nil {
		env = append(env, "GOFLAGS="+os.Getenv("GOFLAGS")+" -buildvcs=false")
	}
	if err := command(env, ".ci/package/prepare", version, date); err != nil {
		return err
	}
	args := append([]string{"build"}, b.Flags...)
	args = append(args, "-ldflags", strings.Join(b.Ldflags, " "), "-o", program, b.Main)
	return command(env, cmp.Or(os.Getenv("GO"), "go"), args...)
}

func command(env []string, name string, args ...string) error {
	cmd := exec.Command(name, args...)
	cmd.Env = append(os.Environ(), env...)
	cmd.Stderr = os.Stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

// packageInfo adds what GoReleaser takes from the build or names differently from nfpm.
func (d *definition) packageInfo(arch, version string) *nfpm.Info {
	p := d.Packages[0]
	info := p.Info
	info.Name, info.Arch, info.Version = d.Name, arch, version
	info.Depends = p.Overrides["deb"].Dependencies
	info.Recommends = p.Overrides["deb"].Recommends
	info.Contents = append(info.Contents, &files.Content{
		Source:      program,
		Destination: path.Join(p.Bindir, d.Builds[0].Binary),
		FileInfo:    &files.ContentFileInfo{Mode: 0o755},
	})
	return nfpm.WithDefaults(&info)
}

// writePackage writes the package and prints its path. It then is the only .deb in dist,
// because the guides install dist/agentmbx_*.deb.
func writePackage(info *nfpm.Info) error {
	var data bytes.Buffer
	if err := deb.Default.Package(info, &data); err != nil {
		return err
	}
	if err := os.MkdirAll("dist", 0o755); err != nil {
		return err
	}
	const partial = "dist/package.partial"
	if err := os.WriteFile(partial, data.Bytes(), 0o644); err != nil {
		return errors.Join(err, os.RemoveAll(partial))
	}
	earlier, err := filepath.Glob("dist/" + info.Name + "_*.deb")
	if err != nil {
		return err
	}
	for _, name := range earlier {
		if err := os.Remove(name); err != nil {
			return err
		}
	}
	name := filepath.Join("dist", deb.Default.ConventionalFileName(info))
	if err := os.Rename(partial, name); err != nil {
		return err
	}
	fmt.Println(name)
	return nil
}
