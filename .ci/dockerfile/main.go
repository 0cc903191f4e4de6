// Command dockerfile checks Dockerfiles with BuildKit's converter and linter, and
// requires base images to be pinned. It treats base images as empty, so it needs no
// container engine and no network.
//
//	go run . FILE...
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"regexp"

	"github.com/moby/buildkit/client/llb"
	"github.com/moby/buildkit/client/llb/sourceresolver"
	"github.com/moby/buildkit/frontend/dockerfile/dockerfile2llb"
	"github.com/opencontainers/go-digest"
)

func main() {
	os.Exit(run(context.Background(), os.Args[1:], os.Stdout))
}

// run lints files and returns the exit code, which is 0 if there are no findings.
func run(ctx context.Context, files []string, out io.Writer) (code int) {
	if len(files) == 0 {
		fmt.Fprintln(out, "usage: dockerfile FILE...")
		return 2
	}
	for _, file := range files {
		found, err := lint(ctx, file)
		if err != nil {
			found = append(found, err.Error())
		}
		for _, f := range found {
			fmt.Fprintf(out, "%s: %s\n", file, f)
			code = 1
		}
		if len(found) == 0 {
			fmt.Fprintf(out, "%s: ok\n", file)
		}
	}
	return code
}

func lint(ctx context.Context, file string) (found []string, err error) {
	b, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	bases := &emptyImages{}
	source := llb.NewSourceMap(nil, file, "Dockerfile", b)
	source.Definition = &llb.Definition{} // the linter reads it, though nothing was built
	results, err := dockerfile2llb.DockerfileLint(ctx, b, dockerfile2llb.ConvertOpt{
		SourceMap:    source,
		MetaResolver: bases,
	})
	if err != nil {
		return nil, err
	}
	if results.Error != nil {
		found = append(found, results.Error.Message)
	}
	for _, w := range results.Warnings {
		line := int32(0)
		if w.Location != nil && len(w.Location.Ranges) > 0 {
			line = w.Location.Ranges[0].Start.Line
		}
		found = append(found, fmt.Sprintf("line %d: %s: %s", line, w.RuleName, w.Detail))
	}
	if len(bases.refs) == 0 {
		found = append(found, "no image in it: is it a build file?")
	}
	for _, ref := range bases.refs {
		if !pinned.MatchString(ref) {
			found = append(found, fmt.Sprintf("%s: pin a version of it, with at least a major and a minor number, or a digest", ref))
		}
	}
	return found, nil
}

var pinned = regexp.MustCompile(`:v?[0-9]+\.[0-9]+[^:@/]*$|@sha256:[0-9a-f]{64}$`)

// emptyImages resolves every image as empty, and records the references.
type emptyImages struct{ refs []string }

const emptyImage = `{"architecture":"amd64","os":"linux","config":{"Env":["PATH=/usr/bin:/bin"]},"rootfs":{"type":"layers"}}`

func (e *emptyImages) ResolveImageConfig(_ context.Context, ref string, _ sourceresolver.Opt) (string, digest.Digest, []byte, error) {
	e.refs = append(e.refs, ref)
	return ref, digest.FromString(ref), []byte(emptyImage), nil
}
