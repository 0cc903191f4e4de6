package clidoc

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

// tree returns a command tree that exercises the formatting and escaping rules.
func tree() *cobra.Command {
	root := &cobra.Command{Use: "post", Short: "Carry | mail", Run: func(*cobra.Command, []string) {}}
	send := &cobra.Command{
		Use: "send TO", Short: "Send a letter",
		Long: `Send a *letter* to <somebody>, with my_file, or C:\mail.
- is standard input.
.dot begins a line, 'quote another.

  post send a   # as it is
  post send b`,
		Example: "  post send alice --note 'a|b'",
		Run:     func(*cobra.Command, []string) {},
	}
	send.Flags().StringP("note", "n", "", "a `text` for it (default what it | says)")
	send.Flags().String("how", "walk", "by `way`: walk or ride")
	send.Flags().Lookup("how").NoOptDefVal = "ride"
	send.Flags().Int("stamps", 0, "how many")
	send.Flags().String("store", os.Getenv("HOME")+"/letters", "`folder` of letters")
	send.Flags().Bool("secret", false, "never shown")
	_ = send.Flags().MarkHidden("secret")
	hidden := &cobra.Command{Use: "burn", Hidden: true, Run: func(*cobra.Command, []string) {}}
	root.AddCommand(send, hidden)
	return root
}

func page(t *testing.T, pages []Page, name string) string {
	t.Helper()
	for _, p := range pages {
		if p.Name == name {
			return string(p.Text)
		}
	}
	t.Fatalf("there is no page %s among %d", name, len(pages))
	return ""
}

func TestMarkdown(t *testing.T) {
	t.Setenv("HOME", "/home/reader")
	pages := Markdown(tree(), "made")
	if len(pages) != 3 {
		t.Errorf("got %d pages; want those of post, post send and README.md", len(pages))
	}
	if got, want := page(t, pages, "README.md"), "| [post](post.md) | Carry \\| mail |\n| [post send](post-send.md) | Send a letter |\n"; !strings.HasSuffix(got, want) {
		t.Errorf("README.md: got %q; want it to end with %q", got, want)
	}
	want := "# post send\n\n<!-- made -->\n\nSend a letter.\n\n```\npost send TO [options]\n```\n\n" +
		`Send a \*letter\* to \<somebody>, with my\_file, or C:\\mail.` + "\n\\- is standard input.\n.dot begins a line, 'quote another.\n\n" +
		"```\npost send a   # as it is\npost send b\n```\n\n" +
		"## Options\n\n| option | default | description |\n|---|---|---|\n" +
		"| `--how[=WAY]` | `walk` | by way: walk or ride |\n" +
		"| `-n, --note TEXT` | what it \\| says | a text for it |\n" +
		"| `--stamps NUMBER` |  | how many |\n" +
		"| `--store FOLDER` | `~/letters` | folder of letters |\n\n" +
		"## Examples\n\n```\npost send alice --note 'a|b'\n```\n\nPart of [post](post.md).\n"
	if got := page(t, pages, "post-send.md"); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestMan(t *testing.T) {
	t.Setenv("HOME", "/home/reader")
	pages := Man(tree(), About{Source: "post 1.0", Manual: "post manual", Date: "May 2026", Exit: "Exit codes: 0 done."})
	if len(pages) != 2 {
		t.Errorf("got %d pages; want those of post and post send", len(pages))
	}
	got := page(t, pages, "post-send.1")
	for _, want := range []string{
		".TH \"POST\\-SEND\" 1 \"May 2026\" \"post 1.0\" \"post manual\"\n",
		".SH NAME\npost\\-send \\- Send a letter\n",
		".B post send\nTO [options]\n",
		"C:\\email.\n\\- is standard input.\n\\&.dot begins a line, \\(aqquote another.\n",
		".nf\npost send a   # as it is\npost send b\n.fi\n",
		".TP\n\\fB\\-\\-how\\fR\\fI[=WAY]\\fR\nby way: walk or ride (default walk)\n",
		"\\fB\\-n, \\-\\-note\\fR \\fITEXT\\fR\n",
		"(default \\(ti/letters)",
		".SH EXIT STATUS\n0 done.\n",
		".SH SEE ALSO\n.BR post (1)\n",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("got\n%s\nwant %q in it", got, want)
		}
	}
	if strings.Contains(got, "secret") {
		t.Error("the page shows a hidden option")
	}

	man, err := exec.LookPath("man")
	if err != nil || runtime.GOOS != "linux" { // man takes different options on other systems
		return // make install-check also renders a page
	}
	dir := t.TempDir()
	if err := Write(dir, pages); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(man, "--warnings", "-E", "UTF-8", "-l", filepath.Join(dir, "post-send.1"))
	cmd.Env = append(os.Environ(), "MANWIDTH=100", "LC_ALL=C.UTF-8")
	var talk strings.Builder
	cmd.Stderr = &talk
	text, err := cmd.Output()
	if err != nil || talk.Len() > 0 {
		t.Fatalf("man: %v, %s", err, talk.String())
	}
	for _, want := range []string{`C:\mail. - is standard`, ".dot begins a line, 'quote another.", "post send a # as it is post send b", "--note TEXT", "~/letters"} {
		if !strings.Contains(strings.Join(strings.Fields(string(text)), " "), want) {
			t.Errorf("man shows\n%s\nwant %q in it", text, want)
		}
	}
}
