package relaycmd

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/url"
	"strings"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
)

// extras are the flags for the heartbeat, accounts, Cloudflare and metrics.
type extras struct {
	heartbeat, privateMetrics      bool
	heartbeatFile, issuer, denyURL string
	inputEnded                     bool // a terminal reports that only once
}

func (q *questions) bindExtraFlags() {
	flags := q.cmd.Flags()
	flags.BoolVar(&q.heartbeat, "heartbeat", false, "ask for the URL of a monitor that notices when the relay is down")
	cmdutil.File.FlagVar(q.cmd, &q.heartbeatFile, "heartbeat-url-file", "", "`file` with that monitor's URL, which is a secret")
	cmdutil.Word.FlagVar(q.cmd, &q.issuer, "issuer", "", "`URL` of the accounts issuer; hosts then need an account instead of an invite")
	cmdutil.Word.FlagVar(q.cmd, &q.denyURL, "deny-url", "", "`URL` of the issuer's deny list")
	flags.Bool("cloudflare", false, "Cloudflare proxies the public URL")
	flags.BoolVar(&q.privateMetrics, "private-metrics", false, "keep metrics off the public port, even if a metrics token is set")
	q.cmd.MarkFlagsMutuallyExclusive("cloudflare", "trust-proxy")
}

// offer asks about an extra setting that has no value. The end of input counts as Enter, for
// this question and the rest, because a script may answer only the questions before them.
func (q *questions) offer(ctx context.Context, key, question string, secret bool, check func(string) (string, error)) (string, error) {
	earlier := q.earlier[question]
	switch {
	case q.isSet(key), q.cmd.Flags().Changed("public-url") && earlier == "":
		return "", nil
	case !q.inputEnded:
		if answer, err := q.ask(ctx, question, secret, check); !errors.Is(err, cmdutil.ErrEndOfInput) {
			return answer, err
		}
	}
	q.inputEnded, q.given[question] = true, earlier
	return earlier, nil
}

// mayUseCloudflare reports whether the public URL is https, at a domain that the operator may own.
func (q *questions) mayUseCloudflare() bool {
	u, err := url.Parse(cmp.Or(q.publicURL, q.service.PublicURL()))
	if err != nil || u.Scheme != "https" {
		return false
	}
	name := u.Hostname()
	return net.ParseIP(name) == nil && !netutil.IsLoopback(name) && !strings.HasSuffix(name, ".railway.app")
}

func (q *questions) askExtras(ctx context.Context) error {
	if err := q.askHeartbeat(ctx); err != nil {
		return err
	}
	if err := q.askAccounts(ctx); err != nil {
		return err
	}
	if q.privateMetrics {
		q.reader.Set("metrics.serve", "admin", "--private-metrics")
	}
	return q.askCloudflare(ctx)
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
	} else {
		url, err = q.offer(ctx, key, "Heartbeat URL of a monitor such as healthchecks.io, or empty for none (not shown)", true, checkSetting(key))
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
	isUndecided := q.service.IsNew() && !q.isSet("authority")
	if q.issuer == "" && isUndecided {
		if q.issuer, err = q.offer(ctx, "issuer", "URL of the accounts issuer (empty to use invites)", false, checkSetting("issuer")); err != nil {
			return err
		}
	}
	if q.issuer != "" && q.denyURL == "" && isUndecided {
		if q.denyURL, err = q.offer(ctx, "deny_url", "URL of its deny list (empty for none)", false, checkSetting("deny_url")); err != nil {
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

func (q *questions) askCloudflare(ctx context.Context) (err error) {
	const flag, key = "cloudflare", "trust_proxy"
	answer := q.cmd.Flag(flag).Value.String()
	if !q.cmd.Flags().Changed(flag) && q.mayUseCloudflare() {
		answer, err = q.offer(ctx, key, "Does Cloudflare proxy the public URL? (yes or no; empty for no)", false, func(s string) (string, error) {
			if _, err := input.Bool(s); err != nil {
				return "", errors.New("answer yes or no")
			}
			return s, nil
		})
	}
	if answer == "" {
		return err
	}
	yes, err := input.Bool(answer)
	if yes {
		q.reader.Set(key, "cloudflare", "--"+flag)
	}
	return err
}
