package railwaysetup

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/url"
	"regexp"
	"strings"

	"github.com/agentmbx/agentmbx/railway"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

const (
	envAdminListen     = "MBX_ADMIN_LISTEN"
	envAdminTrustProxy = "MBX_ADMIN_TRUST_PROXY"
	defaultAdminPort   = "7375"
)

// AdminDomain is a second domain of the service, which serves the admin API.
type AdminDomain struct {
	Name       string
	Cloudflare bool // Cloudflare proxies it, whether or not it proxies the mail domain
}

// ParseDomain returns a domain's name in lower case. It also accepts the domain's https URL.
func ParseDomain(text string) (string, error) {
	name := strings.TrimSuffix(strings.TrimPrefix(strings.ToLower(text), "https://"), "/")
	if !regexp.MustCompile(`^([a-z0-9][a-z0-9-]*\.)+[a-z][a-z0-9-]*$`).MatchString(name) {
		return "", errors.New("use a domain name without a port or path, such as relay-admin.example.com")
	}
	return name, nil
}

// adminPort keeps the port that the admin API already has, because a tunnel may use it.
func (s Service) adminPort() string {
	_, port, err := net.SplitHostPort(s.Variables[envAdminListen])
	if err != nil || port == "0" {
		return defaultAdminPort
	}
	return port
}

// AddVariables adds the domain's variables to those that the operator has given for s.
func (d AdminDomain) AddVariables(given map[string]string, s Service) error {
	publicURL := cmp.Or(given[envPublicURL], s.PublicURL())
	mail, err := url.Parse(publicURL)
	switch {
	case publicURL == "" || err != nil:
		return errkind.Usage(errors.New("--admin-domain requires the URL that hosts use, and the service lists none: add --public-url"))
	case strings.EqualFold(mail.Hostname(), d.Name):
		return errkind.Usage(fmt.Errorf("%s is the domain that hosts use: give --admin-domain another one, or correct --public-url", d.Name))
	case s.adminPort() == s.Variables[railway.EnvPort]:
		return errkind.Refused(fmt.Errorf("%sthe admin API's port %s is the service's PORT: set %s to 127.0.0.1 and another port, then run this again", nothingChanged, s.adminPort(), envAdminListen))
	case s.Has("MBX_ADMIN_TLS_CERT"):
		return errkind.Refused(errors.New(nothingChanged + "the admin API serves TLS, but a Railway domain forwards plain HTTP: delete MBX_ADMIN_TLS_CERT and MBX_ADMIN_TLS_KEY, then run this again"))
	}
	if !s.Has(envPublicURL) { // its default is RAILWAY_PUBLIC_DOMAIN, which may change with a second domain
		given[envPublicURL] = publicURL
	}
	given[envAdminListen], given[envAdminTrustProxy] = "0.0.0.0:"+s.adminPort(), "real-ip"
	if d.Cloudflare {
		given[envAdminTrustProxy] = "cloudflare"
	}
	return nil
}

// isGenerated reports whether the domain is Railway's own, which only the dashboard can add as a second one.
func (d AdminDomain) isGenerated() bool { return strings.HasSuffix(d.Name, ".railway.app") }

// Notes returns the steps that no command performs.
func (d AdminDomain) Notes(s Service) []string {
	step := "After railway domain, create the CNAME and TXT records that it prints."
	if d.isGenerated() {
		step = "In the service's settings, give " + d.Name + " the target port " + s.adminPort() + "."
	}
	return []string{step + " The mail domain must keep the port in PORT.\n" +
		"Deploy this version with railway up: releases up to 0.10.0 do not start with the admin domain's variables."}
}

// Commands returns the commands that complete the set-up after a deploy.
func (d AdminDomain) Commands(s Service) (commands []string) {
	if !d.isGenerated() {
		commands = append(commands, "railway domain "+d.Name+" --port "+s.adminPort())
	}
	return append(commands,
		"[ -s ~/railway.token ] || (umask 077; railway ssh -- agentmbx relay admin tokens create owner > ~/railway.token)",
		"agentmbx relay context add railway --url https://"+d.Name+" --token-file ~/railway.token",
		"agentmbx relay admin --context railway")
}
