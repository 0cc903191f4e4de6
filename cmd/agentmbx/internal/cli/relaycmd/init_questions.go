package relaycmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/errkind"
	"github.com/agentmbx/agentmbx/relay/input"
	"github.com/agentmbx/agentmbx/relay/safefile"
)

// parseAlertType accepts the alert channels that need only a URL.
func parseAlertType(s string) (string, error) {
	return input.Choice(s, "slack", "discord", "ntfy", "webhook")
}

// bucketQuestions are the settings of a bucket. Secrets have no flag.
var bucketQuestions = []struct{ key, flag, usage, question string }{
	{"backup.url", "bucket", "`URL` of a bucket for off-site backups, s3://BUCKET/PREFIX", "Bucket for off-site backups, as s3://BUCKET/PREFIX (empty for none)"},
	{"s3.endpoint", "s3-endpoint", "`URL` of the bucket's server (default Amazon S3)", "URL of the bucket's server (empty for Amazon S3)"},
	{"s3.region", "s3-region", "`name` of the bucket's region", "Region (empty for the default)"},
	{"s3.access_key_id", "", "", "Access key ID (not shown)"},
	{"s3.secret_access_key", "", "", "Secret access key (not shown)"},
}

// questions collects the settings of "relay init" from its flags and the terminal.
type questions struct {
	e      cmdutil.Streams
	cmd    *cobra.Command
	reader *config.Reader

	alertType, alertURLFile string

	earlier, given answers // of a failed run, and of this one
}

func newQuestions(e cmdutil.Streams, cmd *cobra.Command) *questions {
	q := &questions{e: e, cmd: cmd, given: answers{}, reader: config.Bind(cmd, "store-dir", "port", "bind", "tls-cert", "tls-key", "trust-proxy", "public-url")}
	for _, b := range bucketQuestions {
		if b.flag != "" {
			cmdutil.Word.Flag(cmd, b.flag, "", b.usage)
		}
	}
	cmdutil.Word.FlagVar(cmd, &q.alertType, "alert", "", "`name` of the service that gets alerts: slack, discord, ntfy or webhook")
	cmdutil.File.FlagVar(cmd, &q.alertURLFile, "alert-url-file", "", "`file` with the alert channel's URL, which is a secret")
	return q
}

// ask repeats a question until check accepts the answer. It returns "" without asking if
// there is no terminal, or if --public-url was given, the answer is not a secret and no earlier
// run has left answers.
func (q *questions) ask(ctx context.Context, question string, secret bool, check func(string) (string, error)) (string, error) {
	mayAsk := secret || len(q.earlier) > 0 || !q.cmd.Flags().Changed("public-url")
	for mayAsk && cmdutil.Interactive(q.e.In) {
		answer, err := q.prompt(ctx, question, secret)
		if err != nil {
			return "", err
		}
		if answer != "" && check != nil {
			answer, err = check(answer)
		}
		if err == nil {
			q.given[question] = answer
			return answer, nil
		}
		fmt.Fprintln(q.e.Err, cmdutil.Printable(err.Error()))
	}
	return "", nil
}

// prompt asks once, and offers the answer of an earlier run.
func (q *questions) prompt(ctx context.Context, question string, secret bool) (string, error) {
	earlier := q.earlier[question]
	switch {
	case earlier != "" && secret:
		question += " [as before]"
	case earlier != "":
		question += " [" + cmdutil.Printable(earlier) + "]"
	}
	answer, err := cmdutil.Prompt(ctx, q.e, question, secret)
	if answer == "-" && earlier != "" {
		return "", err
	}
	return cmp.Or(answer, earlier), err
}

// askAll passes the flags and answers to the reader. It skips the questions about settings that are set.
func (q *questions) askAll(ctx context.Context, storeDir string) (err error) {
	if cmdutil.Interactive(q.e.In) {
		if q.earlier, err = readAnswers(storeDir); err != nil {
			return err
		}
	}
	if len(q.earlier) > 0 {
		fmt.Fprintln(q.e.Err, "Press Enter to keep an earlier answer, or type - to remove it.")
	}
	if !q.reader.IsSet("public_url") {
		url, err := q.ask(ctx, "URL at which hosts will reach this relay, such as https://relay.example", false, config.ParseURL)
		if err != nil {
			return err
		} else if url == "" {
			return errkind.Usage(errors.New("the relay needs the URL at which hosts will reach it, such as --public-url https://relay.example"))
		}
		q.reader.Set("public_url", url, "the public URL")
	}
	if err := q.askBucket(ctx); err != nil {
		return err
	}
	return q.askAlerts(ctx)
}

func (q *questions) askBucket(ctx context.Context) (err error) {
	for i, b := range bucketQuestions {
		var answer string
		var check func(string) (string, error)
		if i == 0 {
			check = func(s string) (string, error) { _, err := offsite.ParseURL(s); return s, err }
		}
		if b.flag != "" {
			answer = q.cmd.Flag(b.flag).Value.String()
		}
		if answer == "" && !q.reader.IsSet(b.key) {
			if answer, err = q.ask(ctx, b.question, b.flag == "", check); err != nil {
				return err
			}
			if i == 0 && answer == "" { // no bucket
				if q.cmd.Flags().Changed("s3-endpoint") || q.cmd.Flags().Changed("s3-region") {
					return errkind.Usage(errors.New("--s3-endpoint and --s3-region require --bucket"))
				}
				return nil
			}
		}
		if answer != "" {
			q.reader.Set(b.key, answer, "--"+b.flag) // any secret is valid
		}
	}
	return nil
}

func (q *questions) askAlerts(ctx context.Context) (err error) {
	if q.alertType == "" && q.alertURLFile != "" {
		return errkind.Usage(errors.New("--alert-url-file requires --alert"))
	}
	if q.alertType == "" && !q.reader.IsSet("alerts") {
		q.alertType, err = q.ask(ctx, "Alert channel: slack, discord, ntfy or webhook (empty for none)", false, parseAlertType)
	}
	if q.alertType == "" {
		return err
	}
	kind, err := parseAlertType(q.alertType)
	if err != nil {
		return cmdutil.BadValue("--alert", q.alertType, err)
	}
	var url string
	if q.alertURLFile == "" {
		url, err = q.ask(ctx, "URL of the channel (not shown)", true, nil)
	} else if file, readErr := safefile.Read(q.alertURLFile, 1<<16); readErr != nil {
		err = errkind.Usage(fmt.Errorf("--alert-url-file: %w", readErr))
	} else {
		url = input.Value(file)
	}
	if err != nil {
		return err
	} else if url == "" {
		return errkind.Usage(errors.New("the alert channel needs a URL: put it in the file that --alert-url-file names"))
	}
	alerts, err := json.Marshal(map[string]any{"channels": map[string]any{"ops": map[string]string{"type": kind, "url": url}}})
	q.reader.Set("alerts", string(alerts), "--alert")
	return err
}
