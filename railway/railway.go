// Package railway supports running a relay on Railway. It detects the platform, supplies
// defaults and service variables, refuses starts that could lose the store, checks a
// deployment, and confirms a restore from outside.
//
// It prints nothing and changes nothing.
package railway

import (
	"path"
	"strconv"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

// The environment variables that this package reads. Railway documents each as either
// provided at run time or settable for a deployment. The RAILWAY_GIT_ variables are not
// used, because only some deploys have them.
const (
	EnvEnvironment = "RAILWAY_ENVIRONMENT_NAME"
	EnvService     = "RAILWAY_SERVICE_NAME"
	EnvDeployment  = "RAILWAY_DEPLOYMENT_ID"
	EnvReplica     = "RAILWAY_REPLICA_ID"
	EnvVolume      = "RAILWAY_VOLUME_MOUNT_PATH"
	EnvVolumeName  = "RAILWAY_VOLUME_NAME"
	EnvDomain      = "RAILWAY_PUBLIC_DOMAIN"
	EnvPort        = "PORT"
	EnvDraining    = "RAILWAY_DEPLOYMENT_DRAINING_SECONDS"
	EnvOverlap     = "RAILWAY_DEPLOYMENT_OVERLAP_SECONDS"
	EnvHealthcheck = "RAILWAY_HEALTHCHECK_TIMEOUT_SEC"
	EnvRunUID      = "RAILWAY_RUN_UID"
	EnvDockerfile  = "RAILWAY_DOCKERFILE_PATH"
	maxValueBytes  = 1024 // longest accepted value of a variable
	maxSeconds     = 24 * 60 * 60
	maxDomain      = 253
	largestUID     = 1<<32 - 2
	notSet         = time.Duration(-1) // an unset duration

	wantMount       = "an absolute path other than /"
	wantWholeNumber = "a whole number of seconds, at most a day"
)

// Platform holds the variables that Railway sets for a deployment. An invalid value is
// left empty and listed in Faults.
type Platform struct {
	Environment, Service string
	Deployment, Replica  string

	Volume     string // clean absolute mount path; "" if there is no volume
	VolumeName string

	PublicDomain string // a bare host name
	Port         string // the value of PORT

	// The deployment's shutdown and start-up times. Each is negative if it is not set.
	Draining, Overlap, Healthcheck time.Duration

	RunUID     string // the uid that the container starts as, if set
	Dockerfile string // the path of the image's Dockerfile, if set

	Faults []Fault
}

// Fault describes a variable with an invalid value. It omits the value, which is untrusted.
type Fault struct {
	Name string `json:"name"`
	Want string `json:"want"` // the required form, such as "one line of text"
}

// Error names the variable and the form that it should have.
func (f Fault) Error() string { return f.Name + " is not " + f.Want }

// Detect reports whether this process runs on Railway, and reads Railway's variables.
//
// The environment name, the service name or the volume's mount path is enough. PORT is
// not, because many platforms set it. Nor is the deployment ID, which names the holder
// of the store's lock anywhere. A false positive listens on all interfaces but creates
// no store without a volume; a false negative fails the deploy's health check.
func Detect(getenv func(string) string) (Platform, bool) {
	r := envReader{getenv: getenv}
	if !display.OnRailway(getenv) {
		return Platform{}, false
	}
	p := Platform{
		Environment:  r.readText(EnvEnvironment),
		Service:      r.readText(EnvService),
		Deployment:   r.readText(EnvDeployment),
		Replica:      r.readText(EnvReplica),
		Volume:       r.readMountPath(EnvVolume),
		VolumeName:   r.readText(EnvVolumeName),
		PublicDomain: r.readDomain(EnvDomain),
		Port:         r.readNumber(EnvPort, 1, 65535, "a port, 1 to 65535"),
		Draining:     r.readSeconds(EnvDraining),
		Overlap:      r.readSeconds(EnvOverlap),
		Healthcheck:  r.readSeconds(EnvHealthcheck),
		RunUID:       r.readNumber(EnvRunUID, 0, largestUID, "a numeric user ID"),
		Dockerfile:   r.readText(EnvDockerfile),
	}
	p.Faults = r.faults
	return p, true
}

// Fault returns the fault of the named variable, or nil if it has none.
func (p Platform) Fault(name string) *Fault {
	for i := range p.Faults {
		if p.Faults[i].Name == name {
			return &p.Faults[i]
		}
	}
	return nil
}

// Default is a setting's default value on Railway.
type Default struct {
	Key   string // the setting's key in the settings file
	Value string
	From  string // the variable it comes from, or "Railway"
}

// Defaults returns the settings whose defaults differ on Railway. Railway's proxy may
// connect on any interface, including over IPv6, and passes the client's address in
// X-Real-IP. Logs are read line by line from stdout. The store is on the volume, and hosts
// use the public domain.
func (p Platform) Defaults() []Default {
	list := []Default{
		{"bind", "::", "Railway"},
		{"trust_proxy", "real-ip", "Railway"},
		{"log_format", "json", "Railway"},
	}
	if p.Volume != "" {
		list = append(list, Default{"store_dir", p.Volume, EnvVolume})
	}
	if p.PublicDomain != "" {
		list = append(list, Default{"public_url", "https://" + p.PublicDomain, EnvDomain})
	}
	return list
}

// envReader reads variables and records the invalid ones.
type envReader struct {
	getenv func(string) string
	faults []Fault
}

func (r *envReader) addFault(name, want string) string {
	r.faults = append(r.faults, Fault{name, want})
	return ""
}

// readText reads a short, printable, single-line value.
func (r *envReader) readText(name string) string {
	v := r.getenv(name)
	if !isOneLine(v) {
		return r.addFault(name, "one line of text")
	}
	return v
}

func isOneLine(v string) bool {
	return len(v) <= maxValueBytes && display.Printable(v)
}

// readMountPath reads a volume's mount path. It rejects /, which is the container's own
// file system, and relative paths, which depend on the working directory.
func (r *envReader) readMountPath(name string) string {
	v := r.getenv(name)
	switch {
	case v == "":
		return ""
	case !isOneLine(v) || !path.IsAbs(v) || path.Clean(v) == "/":
		return r.addFault(name, wantMount)
	}
	return path.Clean(v)
}

var hostName = lazyregexp.New(`^([A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?\.)+[A-Za-z]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?$`)

func (r *envReader) readDomain(name string) string {
	v := r.getenv(name)
	isDomain := len(v) <= maxDomain && hostName().MatchString(v)
	if v != "" && !isDomain {
		return r.addFault(name, "a domain name without a scheme, port or path")
	}
	return strings.ToLower(v)
}

func (r *envReader) readNumber(name string, low, high int64, want string) string {
	v := r.getenv(name)
	if v == "" {
		return ""
	}
	n, err := strconv.ParseInt(v, 10, 64)
	if err != nil || n < low || n > high {
		return r.addFault(name, want)
	}
	return strconv.FormatInt(n, 10)
}

func (r *envReader) readSeconds(name string) time.Duration {
	v := r.readNumber(name, 0, maxSeconds, wantWholeNumber)
	if v == "" {
		return notSet
	}
	n, _ := strconv.Atoi(v) // readNumber has validated v
	return time.Duration(n) * time.Second
}
