package relaycmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/railwaysetup"
	"github.com/agentmbx/agentmbx/railway"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// parseAlertType accepts the alert channels that need only a URL.
func parseAlertType(s string) (string, error) {
	return input.Choice(s, "slack", "discord", "ntfy", "webhook")
}

// bucketQuestions are the settings that give access to a bucket. Secrets have no flag.
var bucketQuestions = []struct{ key, flag, usage, question string }{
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

	publicURL, bucket, alertType, alertURLFile string
	extras

	onRailway bool
	service   railwaysetup.Service // zero unless onRailway
	options   railwaysetup.Options
	admin     railwaysetup.AdminDomain
	fromShell []string // the variables that come from this process's environment
	replace   bool     // without asking

	earlier, given answers // of a failed run, and of this one
}

func newQuestions(e cmdutil.Streams, cmd *cobra.Command) *questions {
	q := &questions{e: e, cmd: cmd, given: answers{}, reader: config.Bind(cmd, "store-dir", "port", "bind", "tls-cert", "tls-key", "trust-proxy", "public-url")}
	cmdutil.Word.FlagVar(cmd, &q.bucket, "bucket", "", "`URL` of a bucket for off-site backups, s3://BUCKET/PREFIX; with --railway, also the name of the project's bucket")
	for _, b := range bucketQuestions {
		if b.flag != "" {
			cmdutil.Word.Flag(cmd, b.flag, "", b.usage)
		}
	}
	cmdutil.Word.FlagVar(cmd, &q.alertType, "alert", "", "`name` of the service that gets alerts: slack, discord, ntfy or webhook")
	cmdutil.File.FlagVar(cmd, &q.alertURLFile, "alert-url-file", "", "`file` with the alert channel's URL, which is a secret")
	q.bindExtraFlags()
	q.bindRailwayFlags()
	return q
}

// isSet reports whether a setting has a value, here or on the Railway service.
func (q *questions) isSet(key string) bool {
	return q.reader.IsSet(key) || q.service.Has(config.VariableOf(key))
}

// asksQuestions reports whether to ask for more than the secrets that the flags require.
func (q *questions) asksQuestions() bool {
	return len(q.earlier) > 0 || !q.cmd.Flags().Changed("public-url")
}

// ask repeats a question until check accepts the answer. It returns "" without asking if
// there is no terminal, or if only secrets are asked for and this is not one.
func (q *questions) ask(ctx context.Context, question string, secret bool, check func(string) (string, error)) (string, error) {
	mayAsk := secret || q.asksQuestions()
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

// introduce loads the answers of a failed run on a server, and explains the choices.
func (q *questions) introduce(storeDir string) (err error) {
	if !cmdutil.Interactive(q.e.In) {
		return nil
	}
	if q.earlier, err = readAnswers(storeDir); err != nil {
		return err
	}
	if len(q.earlier) > 0 {
		fmt.Fprintln(q.e.Err, "Press Enter to keep an earlier answer, or type - to remove it.")
	}
	return nil
}

// askAll passes the flags and answers to the reader. It skips the questions about settings that are set.
func (q *questions) askAll(ctx context.Context) error {
	for _, ask := range []func(context.Context) error{q.askPublicURL, q.askBucket, q.askAlerts, q.askExtras} {
		if err := ask(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (q *questions) askPublicURL(ctx context.Context) error {
	if q.isSet("public_url") || !q.service.IsNew() {
		return nil
	}
	question, domain := "URL at which hosts will reach this relay, such as https://relay.example", q.service.Variables[railway.EnvDomain]
	if domain != "" {
		question += " (empty for https://" + cmdutil.Printable(domain) + ")"
	}
	switch url, err := q.ask(ctx, question, false, config.ParseURL); {
	case err != nil:
		return err
	case url != "":
		q.publicURL = url
		q.reader.Set("public_url", url, "the public URL")
	case domain == "":
		return errkind.Usage(errors.New("the relay needs the URL at which hosts will reach it, such as --public-url https://relay.example"))
	}
	return nil
}

// isBucketName reports whether an answer names a bucket of the Railway project.
func (q *questions) isBucketName(answer string) bool {
	return q.onRailway && railwaysetup.ValidName(answer)
}

func (q *questions) checkBucket(answer string) (_ string, err error) {
	if !q.isBucketName(answer) {
		_, err = offsite.ParseURL(answer)
	} else if slices.Contains([]string{"y", "yes", "n", "no", "none"}, strings.ToLower(answer)) {
		err = errors.New("type the bucket's name, or press Enter for none")
	}
	return answer, err
}

func (q *questions) askBucket(ctx context.Context) (err error) {
	const key = "backup.url"
	question := "Bucket for off-site backups, as s3://BUCKET/PREFIX"
	if q.onRailway {
		question += " or its name in the Railway project"
	}
	if q.bucket == "" && !q.isSet(key) {
		if q.bucket, err = q.ask(ctx, question+" (empty for none)", false, q.checkBucket); err != nil {
			return err
		}
	}
	switch {
	case q.isBucketName(q.bucket):
		q.options.Bucket = q.bucket
	case q.bucket != "":
		q.reader.Set(key, q.bucket, "--bucket")
		return q.askBucketAccess(ctx)
	case q.reader.IsSet(key):
		return q.askBucketAccess(ctx)
	}
	if q.cmd.Flags().Changed("s3-endpoint") || q.cmd.Flags().Changed("s3-region") {
		return errkind.Usage(errors.New("--s3-endpoint and --s3-region require --bucket with an s3:// URL"))
	}
	return nil
}

func (q *questions) askBucketAccess(ctx context.Context) (err error) {
	for _, b := range bucketQuestions {
		var answer string
		if b.flag != "" {
			answer = q.cmd.Flag(b.flag).Value.String()
		}
		if answer == "" && !q.reader.IsSet(b.key) {
			if answer, err = q.ask(ctx, b.question, b.flag == "", nil); err != nil {
				return err
			}
		}
		if answer != "" {
			q.reader.Set(b.key, answer, "--"+b.flag) // any secret is valid
		}
	}
	return nil
}

// readURLFile returns the secret URL in the file that flag names.
func readURLFile(flag, path string) (string, error) {
	file, err := safefile.Read(path, 1<<16)
	if err != nil {
		return "", errkind.Usage(fmt.Errorf("%s: %w", flag, err))
	}
	return input.Value(file), nil
}

func (q *questions) askAlerts(ctx context.Context) (err error) {
	if q.alertType == "" && q.alertURLFile != "" {
		return errkind.Usage(errors.New("--alert-url-file requires --alert"))
	}
	if q.alertType == "" && !q.isSet("alerts") {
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
		url, err = q.ask(ctx, "URL of the channel (not shown)", true, q.checkChannel(kind))
	} else {
		url, err = readURLFile("--alert-url-file", q.alertURLFile)
	}
	if err != nil {
		return err
	} else if url == "" {
		return errkind.Usage(errors.New("the alert channel needs a URL: put it in the file that --alert-url-file names"))
	}
	q.reader.Set("alerts", alertsFor(kind, url), "--alert")
	return nil
}

// alertsFor returns the alert settings for one channel.
func alertsFor(kind, url string) string {
	alerts, _ := json.Marshal(map[string]any{"channels": map[string]any{"ops": map[string]string{"type": kind, "url": url}}}) // strings always encode
	return string(alerts)
}

// checkChannel returns the check of a channel's URL. A script gets none, because it expects an
// exit code instead of a second question.
func (q *questions) checkChannel(kind string) func(string) (string, error) {
	if q.cmd.Flags().Changed("public-url") {
		return nil
	}
	return func(url string) (string, error) {
		_, err := alert.ParseSettings([]byte(alertsFor(kind, url)), alert.ChannelOptions{})
		return url, err
	}
}
