package railway

import (
	"net"
	"strconv"

	"github.com/agentmbx/agentmbx/relay/util/netutil"
)

// checkAdminDomain reports how the admin API can be reached. It cannot see the service's domains.
func (c *checker) checkAdminDomain() {
	const (
		name   = "admin API"
		turnOn = "on your own machine, run agentmbx relay init --railway with --admin-domain, and deploy"
	)
	listen, mode := c.Settings.AdminListen, c.Settings.AdminTrustProxy
	host, port, _ := net.SplitHostPort(listen) // an invalid address has its own finding
	behindProxy, isFixed := mode != "", port != "0"
	switch {
	case listen == "" && behindProxy:
		c.warn(name, "MBX_ADMIN_TRUST_PROXY has no effect, because MBX_ADMIN_LISTEN is not set", turnOn+"; or unset it")
	case listen == "":
		c.ok(name, "no port: use railway ssh")
	case isFixed && port == strconv.Itoa(c.Settings.Port):
		c.fail(name, "port "+port+" is the mail port, which the mail domain and the health check use", "choose another port in MBX_ADMIN_LISTEN, and make it the admin domain's target port")
	case netutil.IsLoopback(host) && behindProxy:
		c.warn(name, "it listens on "+listen+" only, so Railway's proxy cannot reach it", turnOn+"; for an SSH tunnel, unset MBX_ADMIN_TRUST_PROXY")
	case netutil.IsLoopback(host):
		c.ok(name, "on "+listen+" only, for an SSH tunnel")
	case c.Settings.AdminTLS && behindProxy:
		c.warn(name, "it serves TLS, but a Railway domain forwards plain HTTP", "unset MBX_ADMIN_TLS_CERT and MBX_ADMIN_TLS_KEY")
	case c.Settings.AdminTLS:
		c.ok(name, "on "+listen+" with its own certificate, for a TCP proxy or the private network")
	case !behindProxy:
		c.fail(name, "it may not listen on "+listen+" without TLS or MBX_ADMIN_TRUST_PROXY", turnOn+"; or unset MBX_ADMIN_LISTEN")
	case !isFixed:
		c.warn(name, "its port changes with every start, so no domain can target it", "set MBX_ADMIN_LISTEN=0.0.0.0:7375")
	case mode == "xff":
		c.warn(name, "xff: all clients share one limit of failed requests, because the last X-Forwarded-For entry is one of Railway's proxies",
			"set MBX_ADMIN_TRUST_PROXY=real-ip, or cloudflare if Cloudflare proxies the admin domain")
	case mode == "cloudflare":
		c.ok(name, "behind Cloudflare (cloudflare), for a domain with the target port "+port)
	default:
		c.ok(name, "behind Railway's proxy ("+mode+"), for a domain with the target port "+port)
	}
}
