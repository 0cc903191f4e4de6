package offsite

import (
	"strings"
	"testing"
)

func TestParseURL(t *testing.T) {
	for in, want := range map[string]string{
		"s3://backups":               "s3://backups",
		"S3://backups/":              "s3://backups",
		"s3://backups//a b/ü//":      "s3://backups/a b/ü",
		"s3://backups/50%25+x":       "s3://backups/50%25+x",
		"https://backups.example":    "",
		"s3://":                      "",
		"s3:///prefix":               "",
		"s3://key:hunter2@backups/x": "",
		"s3://localhost:9000/x":      "",
		"s3://backups/x?region=eu":   "",
		"s3://backups/../x":          "",
		"s3://backups/${{ENV}}":      "",
		"s3://backups/a\x1b[2J":      "",
	} {
		at, err := ParseURL(in)
		if want == "" && (err == nil || strings.Contains(err.Error(), "hunter2")) || want != "" && (err != nil || at.String() != want) {
			t.Errorf("%q: got %q, %v; want %q", in, at, err, want)
		}
	}
}

func FuzzParseURL(f *testing.F) {
	f.Add("s3://backups/a/b")
	f.Add("s3://backups//")
	f.Fuzz(func(t *testing.T, s string) {
		if at, err := ParseURL(s); err == nil {
			if again, err := ParseURL(at.String()); err != nil || again != at {
				t.Errorf("%q: got %v, then %v, %v", s, at, again, err)
			}
		}
	})
}
