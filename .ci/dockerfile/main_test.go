package main

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Each invalid file has one fault, which the linter must report.
func TestRun(t *testing.T) {
	tests := []struct{ name, file, want string }{
		{"good", "FROM alpine:3.22\nRUN true\nCMD [\"sh\"]\n", ": ok"},
		{"two stages", "FROM golang:1.27.5-alpine AS build\nRUN true\nFROM alpine:3.22\nCOPY --from=build /bin/sh /sh\n", ": ok"},
		{"no image", "# nothing\n", "file with no instructions"},
		{"no instruction", "FROM alpine:3.22\nRUNN true\n", "unknown instruction: RUNN"},
		{"no stage of the name", "FROM alpine:3.22\nCOPY --from=buidl /a /b\n", "buidl"},
		{"a name that is none", "FROM alpine:3.22\nRUN echo $x\nENV A=$NO\n", "UndefinedVar"},
		{"shell form", "FROM alpine:3.22\nCMD sh -c true\n", "JSONArgsRecommended"},
		{"a secret", "FROM alpine:3.22\nENV MBX_RELAY_KEY=x\n", "SecretsUsedInArgOrEnv"},
		{"a relative folder", "FROM alpine:3.22\nWORKDIR src\n", "WorkdirRelativePath"},
		{"two of one name", "FROM alpine:3.22 AS a\nFROM alpine:3.22 AS a\n", "DuplicateStageName"},
		{"newest", "FROM alpine\n", "pin a version"},
		{"a name for a version", "FROM alpine:edge\n", "pin a version"},
		{"half a version", "FROM golang:1\n", "pin a version"},
		{"a digest", "FROM alpine@sha256:" + strings.Repeat("0a", 32) + "\n", ": ok"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "Dockerfile")
			if err := os.WriteFile(file, []byte(tt.file), 0o600); err != nil {
				t.Fatal(err)
			}
			var out bytes.Buffer
			code := run(t.Context(), []string{file}, &out)
			if good := tt.want == ": ok"; code != 0 == good || !strings.Contains(out.String(), tt.want) {
				t.Errorf("got %d, %q; want %q", code, out.String(), tt.want)
			}
		})
	}
}
