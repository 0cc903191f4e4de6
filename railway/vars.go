package railway

import "strings"

// Var is a service variable to set on Railway.
type Var struct {
	Name  string `json:"name"`
	Value string `json:"value,omitempty"` // empty where it is for the operator to make
	Why   string `json:"why"`
	// File holds the value, where it is a secret that no list may show.
	File string `json:"file,omitempty"`
}

// VarOptions are what the variables depend on.
type VarOptions struct {
	PublicURL  string // where hosts come, when it is not Railway's own domain
	Cloudflare bool   // it is in front of the domain
	KeyFile    string // the relay's private key, as keygen printed it
	// Bucket is the name of a Railway bucket in the project, or "" for none. It requires
	// an age key: the file with its identity, and its recipient.
	Bucket, IdentityFile, Recipient string
}

// Vars lists the variables of a service, those that matter before the first deploy
// first. All that matters is among them: nothing rests on railway.toml, and what
// is left out has the right value by itself (see Defaults).
func Vars(o VarOptions) []Var {
	list := []Var{
		{Name: EnvDockerfile, Value: "railway/Dockerfile", Why: "the image is built from it; without it Railway guesses how to build"},
		{Name: "MBX_RELAY_KEY", File: o.KeyFile, Why: "who the relay is; a key made on the volume is lost with the volume"},
		{Name: "MBX_RELAY_INIT", Value: "1", Why: "lets the first start make a store on the empty volume; unset it afterwards, and a lost volume is refused instead of begun anew"},
		{Name: "MBX_RELAY_AUTHORITY", Value: "approval", Why: "only hosts that you approve or invite may enrol; without it, anyone on the internet may"},
		{Name: EnvDraining, Value: "30", Why: "time to stop; without it Railway kills the relay right after it told it to stop"},
		{Name: EnvOverlap, Value: "0", Why: "one process has the store: a second one would only wait for it"},
		{Name: EnvHealthcheck, Value: "300", Why: "a start may wait a minute for the store, and migrates it then"},
	}
	if o.Bucket != "" {
		ref := func(name string) string { return "${{" + o.Bucket + "." + name + "}}" }
		list = append(list,
			Var{Name: "MBX_BACKUP_URL", Value: "s3://" + ref("BUCKET") + "/relay", Why: "backups and revocations outlive the volume"},
			Var{Name: "AWS_ENDPOINT_URL", Value: ref("ENDPOINT"), Why: "the bucket's server"},
			Var{Name: "AWS_REGION", Value: ref("REGION"), Why: "its region"},
			Var{Name: "AWS_ACCESS_KEY_ID", Value: ref("ACCESS_KEY_ID"), Why: "its access key"},
			Var{Name: "AWS_SECRET_ACCESS_KEY", Value: ref("SECRET_ACCESS_KEY"), Why: "its secret"},
			Var{Name: "MBX_BACKUP_AGE_RECIPIENT", Value: o.Recipient, Why: "encrypts backups"},
			Var{Name: "MBX_BACKUP_AGE_IDENTITY", File: o.IdentityFile, Why: "decrypts them, for the weekly drill and a restore"},
			Var{Name: "MBX_RELAY_RESTORE_IF_EMPTY", Value: "true", Why: "on an empty volume, the relay restores itself from the bucket"})
	}
	if o.PublicURL != "" {
		list = append(list, Var{Name: "MBX_RELAY_PUBLIC_URL", Value: o.PublicURL, Why: "where hosts reach the relay, with a domain of your own"})
	}
	if o.Cloudflare {
		list = append(list, Var{Name: "MBX_RELAY_TRUST_PROXY", Value: "cloudflare", Why: "Cloudflare is in front: it names the client, and Railway's edge names Cloudflare"})
	}
	return list
}

// Shell is the command that sets the variables with Railway's own tool, for sh. A
// secret is read first, and none that is empty is ever set: it would take the place of
// the service's own.
func Shell(list []Var) string {
	var read, set strings.Builder
	set.WriteString("railway variables --skip-deploys")
	for _, v := range list {
		set.WriteString(" \\\n  --set ")
		if v.File == "" {
			set.WriteString(quote(v.Name + "=" + v.Value))
			continue
		}
		file := v.File
		if strings.HasPrefix(file, "-") { // a file, and no option of cat
			file = "./" + file
		}
		name := strings.ToLower(v.Name[strings.LastIndex(v.Name, "_")+1:]) // key or identity
		read.WriteString(name + `=$(cat ` + quote(file) + `) && [ -n "$` + name + `" ] && `)
		set.WriteString(`"` + v.Name + `=$` + name + `"`)
	}
	return read.String() + set.String() + "\n"
}

// quote makes one word of the shell of any text.
func quote(s string) string {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_=./:@%+,"
	if s != "" && strings.Trim(s, plain) == "" {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}
