package railway

import (
	"cmp"
	"fmt"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/display"
)

func (c *checker) checkPort() {
	port, listening := c.Platform.Port, c.Settings.Port
	switch {
	case port == "" && c.Platform.Fault(EnvPort) == nil:
		c.warn("port", fmt.Sprintf("PORT is not set: the relay listens on %d", listening), fmt.Sprintf("set PORT=%d, so that the health check and the domain use that port", listening))
	case port != strconv.Itoa(listening):
		c.fail("port", fmt.Sprintf("the relay listens on %d, but the health check uses PORT", listening), "unset MBX_RELAY_PORT (or port in the settings file)")
	default:
		c.ok("port", "PORT is "+port)
	}
}

func (c *checker) checkBind() {
	const fix = "unset MBX_RELAY_BIND to listen on all interfaces"
	switch a, err := netip.ParseAddr(c.Settings.Bind); {
	case err == nil && a == netip.IPv6Unspecified():
		c.ok("bind", "the relay listens on all interfaces")
	case err == nil && a == netip.IPv4Unspecified():
		c.warn("bind", "the relay listens on IPv4 only, but Railway's private network uses IPv6", fix)
	default:
		c.fail("bind", fmt.Sprintf("the relay listens on %s only, so Railway's proxy cannot reach it", c.Settings.Bind), fix)
	}
}

func (c *checker) checkPublicURL() {
	u, err := url.Parse(c.Settings.PublicURL)
	domain := c.Platform.PublicDomain
	unset := c.Settings.PublicURL == "" || err != nil
	switch {
	case unset && c.Settings.Hosted:
		c.fail("public URL", "not set, but account tokens require it as their audience", "add a domain to the service, or set MBX_RELAY_PUBLIC_URL")
	case unset:
		c.warn("public URL", "not set, because the service has no domain", "add a domain to the service, or set MBX_RELAY_PUBLIC_URL")
	case c.Relay.PublicURLUnreached != "":
		c.warn("public URL", c.Settings.PublicURL+" has not reached the relay yet: "+c.Relay.PublicURLUnreached,
			fmt.Sprintf("add the domain to the service with the target port %d, and create both its CNAME and its TXT record; after a deploy or a change, wait a minute", c.Settings.Port))
	case u.Scheme != "https":
		c.warn("public URL", c.Settings.PublicURL+" does not use HTTPS", "set MBX_RELAY_PUBLIC_URL to the https URL that hosts use")
	case domain != "" && !strings.EqualFold(u.Hostname(), domain):
		c.ok("public URL", fmt.Sprintf("%s (Railway's domain is %s)", c.Settings.PublicURL, domain))
	default:
		c.ok("public URL", c.Settings.PublicURL)
	}
}

// checkEnrolment reports a relay that is open, or would be, although the operator has not chosen that.
func (c *checker) checkEnrolment() {
	const fix = "set MBX_RELAY_AUTHORITY to approval for a private relay, or to host-key for an open one"
	willRestore := c.Settings.RestoreFrom != "" || c.Settings.RestoreIfEmpty
	switch {
	case c.Settings.HasAuthority:
	case c.Relay.IsOpen:
		c.warn("enrolment", "MBX_RELAY_AUTHORITY is not set, so any host may enrol", fix)
	case c.Settings.Init && !c.Store.Exists && !willRestore:
		c.fail("enrolment", "MBX_RELAY_AUTHORITY is not set, and a new store needs it", fix)
	}
}

// checkTrustProxy compares the proxy mode with the headers of hosts' requests.
func (c *checker) checkTrustProxy() {
	mode := c.Settings.TrustProxy
	calls, cf := c.Relay.Calls, c.Relay.Cloudflare
	summary := fmt.Sprintf("%d of %s had Cloudflare's header", cf, display.Plural(calls, "host request"))
	const (
		useCF  = `if Cloudflare proxies the domain, set MBX_RELAY_TRUST_PROXY=cloudflare, and set Cloudflare's SSL/TLS mode to "Full"`
		unsetT = "unset MBX_RELAY_TRUST_PROXY to use real-ip, the default on Railway"
	)
	switch mode {
	case "real-ip":
		c.ok("trust proxy", "real-ip: client addresses come from Railway's X-Real-IP header")
	case "cloudflare":
		c.ok("trust proxy", "cloudflare: client addresses come from Cloudflare's CF-Connecting-IP header")
	case "xff":
		c.warn("trust proxy", "xff: limits per client address do not work, because the last X-Forwarded-For entry is one of Railway's proxies", unsetT)
	default:
		c.warn("trust proxy", "none: all clients appear with the address of Railway's proxy and share one limit", unsetT)
	}
	if !c.Relay.Running {
		return
	}
	switch {
	case mode != "cloudflare" && cf > 0 && 2*cf >= calls:
		c.warn("cloudflare", summary+", but the mode is "+cmp.Or(mode, "none")+", so hosts behind one Cloudflare address share a limit", useCF)
	case mode != "cloudflare" && cf > 0:
		c.ok("cloudflare", summary+", too few to indicate a proxy")
	case mode == "cloudflare" && calls == 0:
		c.warn("cloudflare", "no host has connected since the relay started, so Cloudflare's header cannot be checked yet", "run this check again after a host has connected")
	case mode == "cloudflare" && cf == 0:
		c.warn("cloudflare", "no host request has had Cloudflare's header since the relay started; without Cloudflare, clients can forge their address", "check that Cloudflare proxies the domain; if it does not, unset MBX_RELAY_TRUST_PROXY")
	case mode == "cloudflare" && cf < calls:
		c.warn("cloudflare", summary+"; the others bypassed Cloudflare and could forge their address", "point all hosts at the proxied domain, and remove Railway's own domain from the service")
	case mode == "cloudflare":
		c.ok("cloudflare", summary)
	}
}

func (c *checker) checkLogFormat() {
	if c.Settings.LogFormat != "json" {
		c.warn("logs", c.Settings.LogFormat+" on stderr: Railway shows every line as an error", "unset MBX_LOG_FORMAT to log JSON on stdout")
		return
	}
	c.ok("logs", "json on stdout")
}

func (c *checker) checkMonitoring() {
	const fix = "on your own machine, run agentmbx relay init --railway, which asks for one; then redeploy"
	if c.Settings.NoAlerts {
		c.warn("alerts", "there is no alert channel (MBX_ALERTS), so nobody is notified of a problem such as a failed backup", fix)
	}
	if c.Settings.NoHeartbeat {
		c.warn("heartbeat", "there is no heartbeat (MBX_HEARTBEAT_URL), so nobody is notified if the relay is down; Railway checks it only during a deploy", fix)
	}
	if c.Settings.PublicMetrics {
		c.warn("metrics", "/metrics is public: anyone can read it at the relay's URL", "unset MBX_METRICS, or require a token with MBX_METRICS_TOKEN_SHA256")
	}
}

// checkSMTP warns on every plan, because a service cannot see which plan it is on.
func (c *checker) checkSMTP() {
	if names := c.Settings.SMTPChannels; len(names) > 0 {
		c.warn("smtp", "Railway blocks SMTP below the Pro plan, and these alert channels use it: "+strings.Join(names, ", "),
			"on the Free, Trial or Hobby plan, use a webhook, Slack, Discord, Telegram or ntfy channel instead")
	}
}

// A shutdown allows five seconds for requests and then closes the store.
const minDraining = 10 * time.Second

func (c *checker) checkDraining() {
	fix := fmt.Sprintf("set %s=30", EnvDraining)
	switch d := c.Platform.Draining; {
	case d < 0:
		c.warn("draining", "not set: Railway kills the relay immediately on a deploy, which interrupts requests but loses no stored mail", fix)
	case d < minDraining:
		c.warn("draining", fmt.Sprintf("%s, but a shutdown may take 10s", d), fix)
	default:
		c.ok("draining", fmt.Sprintf("the relay has %s to shut down", d))
	}
}

func (c *checker) checkOverlap() {
	switch d := c.Platform.Overlap; {
	case d > 0:
		c.warn("overlap", fmt.Sprintf("%s: a new deployment has to wait until the old one releases the store", d), fmt.Sprintf("set %s=0", EnvOverlap))
	case d < 0:
		c.ok("overlap", "not set: Railway's default is none")
	default:
		c.ok("overlap", "none")
	}
}

// A start may wait a minute for the store's lock and then migrate the store.
const minHealthcheck = 2 * time.Minute

func (c *checker) checkHealthTimeout() {
	const path = "its path in the service's settings must be /readyz"
	fix := fmt.Sprintf("set %s=300", EnvHealthcheck)
	switch d := c.Platform.Healthcheck; {
	case d < 0:
		c.ok("health check", "Railway waits 300s, its default; "+path)
	case d < minHealthcheck && c.Settings.Database:
		c.warn("health check", fmt.Sprintf("Railway waits only %s, but a start may restore or migrate the store; %s", d, path), fix)
	case d < minHealthcheck:
		c.warn("health check", fmt.Sprintf("Railway waits only %s, but a start may wait a minute for the store's lock and then migrate the store; %s", d, path), fix)
	default:
		c.ok("health check", fmt.Sprintf("Railway waits %s; %s", d, path))
	}
}

func (c *checker) reportReplica() {
	if c.Platform.Replica == "" {
		return
	}
	c.ok("replicas", "this is replica "+c.Platform.Replica+"; a service with a volume has only one")
}

func (c *checker) checkRunUID() {
	if !c.hasUsableVolume() {
		return
	}
	uid := strconv.Itoa(c.Volume.Uid)
	switch runUID := c.Platform.RunUID; {
	case runUID == "":
		c.ok("user", "this command runs as uid "+uid+"; the image runs the relay as uid 10001, which owns the volume")
	case runUID == "0":
		c.ok("user", "RAILWAY_RUN_UID is 0 and this command runs as uid "+uid+"; the image still runs the relay as uid 10001")
	case runUID == uid:
		c.ok("user", "RAILWAY_RUN_UID is "+runUID+", and this command runs as that user")
	default:
		c.warn("user", "RAILWAY_RUN_UID is "+runUID+", but this command runs as uid "+uid, "run commands as the relay's user, or they may create files that the relay cannot open")
	}
}

func (c *checker) checkDockerfile() {
	if c.Platform.Dockerfile == "" {
		c.warn("build", EnvDockerfile+" is not set, and Railway does not read railway.toml after 2026-12-01",
			"set it to railway/Dockerfile, or apply .railway/railway.ts as described in docs/deploy/railway.md")
		return
	}
	c.ok("build", EnvDockerfile+" is "+c.Platform.Dockerfile)
}

func (c *checker) checkLock() {
	l := c.Lock
	alreadyReported := c.Store.isUnreadable() || len(c.Store.Closed) > 0
	if l.Err != nil && alreadyReported {
		return
	}
	switch {
	case l.Err != nil:
		c.warn("lock", fmt.Sprintf("the store's lock cannot be read: %v", l.Err), "check that the relay's user owns the store's folder")
	case !l.Held:
		if c.Store.Exists {
			c.ok("lock", "the store is not locked")
		}
	case c.Platform.Deployment != "" && l.Deployment != "" && l.Deployment != c.Platform.Deployment:
		c.warn("lock", "another deployment holds the store's lock: "+l.Holder, "remove that deployment if it does not stop within a minute")
	default:
		c.ok("lock", "the store is locked by "+l.Holder)
	}
}

func (c *checker) checkRelay() {
	switch {
	case c.Relay.Err != nil && c.Settings.Database:
		c.fail("relay", fmt.Sprintf("its status cannot be read: %v", c.Relay.Err), "check the database service and the deployment's log")
	case c.Relay.Err != nil:
		c.fail("relay", fmt.Sprintf("a relay holds the store's lock, but its admin socket does not respond: %v", c.Relay.Err), "check the deployment's log, then redeploy")
	case !c.Relay.Running && c.Ready.Status != 0 && c.Ready.Status != 200:
		c.warn("relay", "the relay has started but is not serving yet, so some checks were skipped", "see the ready check below for the reason")
	case !c.Relay.Running:
		c.warn("relay", "the relay is not running, so some checks were skipped", "run this check again after deploying")
	case len(c.Relay.Problems) > 0:
		c.fail("relay", fmt.Sprintf("version %s is running and reports: %s", c.Relay.Version, strings.Join(c.Relay.Problems, "; ")), "run agentmbx relay status, and see docs/troubleshoot/conditions.md")
	default:
		c.ok("relay", fmt.Sprintf("version %s is running", c.Relay.Version))
	}
}

func (c *checker) checkReady() {
	r := c.Ready
	if r.Status == 0 && !c.Relay.Running && !c.Lock.Held { // no relay is running
		return
	}
	why := ""
	if len(r.Problems) > 0 {
		why = ": " + strings.Join(r.Problems, "; ")
	}
	switch {
	case r.Status == 0:
		c.fail("ready", fmt.Sprintf("/readyz on port %d does not respond: %v", c.Settings.Port, r.Err), "see the port and bind checks above, and the deployment's log")
	case r.Status != 200:
		c.fail("ready", fmt.Sprintf("/readyz returns %d%s", r.Status, why), "look up the message in docs/troubleshoot/README.md")
	case why != "":
		c.warn("ready", "/readyz returns 200"+why, "run agentmbx relay status")
	default:
		c.ok("ready", "/readyz returns 200")
	}
}
