package railway

import (
	"strings"

	"github.com/agentmbx/agentmbx/relay/util/input"
)

// Var is a service variable to set on Railway.
type Var struct {
	Name  string `json:"name"`
	Value string `json:"value,omitempty"` // empty for a secret
	Why   string `json:"why"`
	// File is the file that holds a secret value.
	File string `json:"file,omitempty"`
}

// VarOptions selects the variables that Vars returns.
type VarOptions struct {
	PublicURL  string // the relay's URL, if it has a custom domain
	Cloudflare bool   // Cloudflare proxies the domain
	KeyFile    string // the file with the relay's private key
	// Bucket is the name of a Railway bucket in the project, or "" for none. It requires
	// an age key: the file with its identity, and its recipient.
	Bucket, IdentityFile, Recipient string
	// Database is the name of the project's PostgreSQL service, or "" for SQLite on a volume.
	Database string
}

// Vars returns the variables to set on a service. Other settings have suitable
// defaults; see Platform.Defaults.
func Vars(o VarOptions) []Var {
	place := "volume"
	whyKey, whyWait := "a key generated on the volume is lost with the volume", "wait a minute for the store's lock and then migrate the store"
	store := Var{Name: EnvOverlap, Value: "0", Why: "only one deployment can open the store at a time"}
	if o.Database != "" {
		place, whyKey, whyWait = "database", "every replica requires the same key", "restore or migrate the store"
		store = Var{Name: "MBX_RELAY_DATABASE_URL", Value: reference(o.Database, "DATABASE_URL"), Why: "stores mail in PostgreSQL, so the service needs no volume and can have replicas"}
	}
	list := []Var{
		{Name: EnvDockerfile, Value: "railway/Dockerfile", Why: "builds the image from this file; otherwise Railway guesses how to build"},
		{Name: "MBX_RELAY_KEY", File: o.KeyFile, Why: "the relay's private key; " + whyKey},
		{Name: "MBX_RELAY_INIT", Value: "1", Why: "lets the first start create a store; unset it afterwards, so that the relay never starts empty after losing its " + place},
		{Name: "MBX_RELAY_AUTHORITY", Value: "approval", Why: "only hosts that you approve or invite may enrol; without it, enrolment is open to anyone"},
		{Name: EnvDraining, Value: "30", Why: "gives the relay time to shut down before Railway kills it"},
		store,
		{Name: EnvHealthcheck, Value: "300", Why: "a start may " + whyWait},
	}
	if o.Bucket != "" {
		ref := func(name string) string { return reference(o.Bucket, name) }
		list = append(list,
			Var{Name: "MBX_BACKUP_URL", Value: "s3://" + ref("BUCKET") + "/relay", Why: "keeps backups and revocations outside the " + place},
			Var{Name: "AWS_ENDPOINT_URL", Value: ref("ENDPOINT"), Why: "the bucket's endpoint"},
			Var{Name: "AWS_REGION", Value: ref("REGION"), Why: "the bucket's region"},
			Var{Name: "AWS_ACCESS_KEY_ID", Value: ref("ACCESS_KEY_ID"), Why: "the bucket's access key ID"},
			Var{Name: "AWS_SECRET_ACCESS_KEY", Value: ref("SECRET_ACCESS_KEY"), Why: "the bucket's secret key"},
			Var{Name: "MBX_BACKUP_AGE_RECIPIENT", Value: o.Recipient, Why: "encrypts backups"},
			Var{Name: "MBX_BACKUP_AGE_IDENTITY", File: o.IdentityFile, Why: "decrypts backups for the weekly drill and for restores"},
			Var{Name: "MBX_RELAY_RESTORE_IF_EMPTY", Value: "true", Why: "on an empty " + place + ", the relay restores itself from the bucket"})
	}
	if o.PublicURL != "" {
		list = append(list, Var{Name: "MBX_RELAY_PUBLIC_URL", Value: o.PublicURL, Why: "the URL that hosts use"})
	}
	if o.Cloudflare {
		list = append(list, Var{Name: "MBX_RELAY_TRUST_PROXY", Value: "cloudflare", Why: `takes client addresses from Cloudflare's header; also set Cloudflare's SSL/TLS mode to "Full"`})
	}
	return list
}

// reference returns a reference to a variable of a service or bucket. A name with a space,
// such as Postgres HA, is quoted.
func reference(resource, variable string) string {
	if strings.Contains(resource, " ") {
		resource = `"` + strings.Trim(resource, `"`) + `"`
	}
	return "${{" + resource + "." + variable + "}}"
}

// Shell returns an sh command that sets the variables with the Railway CLI, without
// deploying. Secrets go through standard input, so they never appear in a process list.
//
// The command sets nothing if a secret's file is missing or blank, and stops at the
// first error. It omits variables that have neither a value nor a file.
func Shell(list []Var) string {
	var checks, secrets, pairs []string
	for _, v := range list {
		switch {
		case v.File != "":
			checks = append(checks, "grep -q '[^[:space:]]' < "+input.ShellQuote(v.File))
			secrets = append(secrets, "railway variable set "+input.ShellQuote(v.Name)+" --stdin --skip-deploys < "+input.ShellQuote(v.File))
		case v.Value != "":
			pairs = append(pairs, "  "+input.ShellQuote(v.Name+"="+v.Value)+" \\\n")
		}
	}
	// Secrets come first: with MBX_RELAY_INIT but no key, a deploy would generate a new key.
	steps := append(checks, secrets...)
	if len(pairs) > 0 {
		steps = append(steps, "railway variable set \\\n"+strings.Join(pairs, "")+"  --skip-deploys")
	}
	return strings.Join(steps, " &&\n") + "\n"
}
