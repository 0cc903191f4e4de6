package relaycmd

import (
	"context"
	"errors"
	"strconv"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/errkind"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/input"
)

// extras are the flags for the heartbeat, accounts, Cloudflare and metrics. On a server, their
// questions require --ask-all, because a script that answers on a terminal would wait for ever at
// a question that it does not expect.
type extras struct {
	all, heartbeat                 bool
	heartbeatFile, issuer, denyURL string
}

const extrasOffer = "To set up a heartbeat, an accounts issuer or private metrics too, run this command with --ask-all."

func (q *questions) bindExtraFlags() {
	flags := q.cmd.Flags()
	flags.BoolVar(&q.all, "ask-all", false, "also ask about the heartbeat, accounts, Cloudflare and metrics")
	flags.BoolVar(&q.heartbeat, "heartbeat", false, "ask for the URL of a monitor that notices when the relay is down")
	cmdutil.File.FlagVar(q.cmd, &q.heartbeatFile, "heartbeat-url-file", "", "`file` with that monitor's URL, which is a secret")
	cmdutil.Word.FlagVar(q.cmd, &q.issuer, "issuer", "", "`URL` of the accounts issuer; hosts then need an account instead of an invite")
	cmdutil.Word.FlagVar(q.cmd, &q.denyURL, "deny-url", "", "`URL` of the issuer's deny list")
	flags.Bool("cloudflare", false, "Cloudflare proxies the public URL")
	flags.Bool("private-metrics", false, "keep metrics off the public port, as --railway does for a new relay")
	q.cmd.MarkFlagsMutuallyExclusive("cloudflare", "trust-proxy")
}

// offers reports whether to ask about one of the extra settings.
func (q *questions) offers(key string) bool {
	if q.isSet(key) || !q.asksQuestions() {
		return false
	}
	return q.all || q.onRailway
}

func (q *questions) askExtras(ctx context.Context) error {
	if err := q.askHeartbeat(ctx); err != nil {
		return err
	}
	if err := q.askAccounts(ctx); err != nil {
		return err
	}
	if err := q.askSwitch(ctx, "cloudflare", "trust_proxy", "cloudflare", "Does Cloudflare proxy the public URL?"); err != nil {
		return err
	}
	if q.onRailway && q.service.IsNew() { // its metrics are private
		return nil
	}
	return q.askSwitch(ctx, "private-metrics", "metrics.serve", "admin", "Keep metrics off the public port?")
}

// checkSetting returns a check that parses an answer as the setting with this key.
func checkSetting(key string) func(string) (string, error) {
	return func(answer string) (string, error) {
		_, err := config.ParseVariables(map[string]string{config.VariableOf(key): answer})
		return answer, err
	}
}

func (q *questions) askHeartbeat(ctx context.Context) (err error) {
	const key = "heartbeat_url"
	var url string
	required := q.heartbeat && !q.reader.IsSet(key)
	if q.heartbeatFile != "" {
		required = true
		url, err = readURLFile("--heartbeat-url-file", q.heartbeatFile)
	} else if required {
		url, err = q.ask(ctx, "Heartbeat URL (not shown)", true, checkSetting(key))
	} else if q.offers(key) {
		url, err = q.ask(ctx, "Heartbeat URL of a monitor such as healthchecks.io, or empty for none (not shown)", true, checkSetting(key))
	}
	switch {
	case err != nil:
		return err
	case url != "":
		q.reader.Set(key, url, "the heartbeat URL")
	case required:
		return errkind.Usage(errors.New("the heartbeat needs a URL: put it in the file that --heartbeat-url-file names"))
	}
	return nil
}

func (q *questions) askAccounts(ctx context.Context) (err error) {
	isUndecided := q.service.IsNew() && !q.reader.IsSet("authority")
	if q.issuer == "" && isUndecided && q.offers("issuer") {
		if q.issuer, err = q.ask(ctx, "URL of the accounts issuer (empty to use invites)", false, checkSetting("issuer")); err != nil {
			return err
		}
	}
	if q.issuer != "" && q.denyURL == "" && isUndecided && q.offers("deny_url") {
		if q.denyURL, err = q.ask(ctx, "URL of its deny list (empty for none)", false, checkSetting("deny_url")); err != nil {
			return err
		}
	}
	if q.issuer != "" {
		q.reader.Set("issuer", q.issuer, "--issuer")
		q.reader.Set("authority", relay.AuthorityJWKS, "--issuer")
	}
	if q.denyURL != "" {
		q.reader.Set("deny_url", q.denyURL, "--deny-url")
	}
	return nil
}

// askSwitch sets key to value if the flag is true, or the answer to the question is yes.
func (q *questions) askSwitch(ctx context.Context, flag, key, value, question string) (err error) {
	answer := q.cmd.Flag(flag).Value.String()
	if !q.cmd.Flags().Changed(flag) && q.offers(key) {
		answer, err = q.ask(ctx, question+" (yes or no; empty for no)", false, func(s string) (string, error) {
			yes, err := input.Bool(s)
			return strconv.FormatBool(yes), err
		})
	}
	if answer == "true" {
		q.reader.Set(key, value, "--"+flag)
	}
	return err
}
