// Package railway supports running a relay on Railway. It detects the platform, supplies
// defaults and service variables, refuses starts that could lose the store, checks a
// deployment, and confirms a restore from outside.
//
// It prints nothing and changes nothing.
package railway

import (
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/display"
)

// The variables that are read: those that Railway documents as given at run time,
// and those of its deployments that it documents as settable. RAILWAY_GIT_… are
// there for some deploys only, and nothing rests on them.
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
	maxValueBytes  = 1024 // bytes of a variable that are looked at
	maxSeconds     = 24 * 60 * 60
	maxDomain      = 253
	largestUID     = 1<<32 - 2
	notSet         = time.Duration(-1) // of a time

	wantMount       = "an absolute path other than /"
	wantWholeNumber = "a whole number of seconds, at most a day"
)

// Platform holds the variables that Railway sets for a deployment. An invalid value is
// left empty and listed in Faults.
type Platform struct {
	Environment, Service string
	Deployment, Replica  string

	Volume     string // where the volume is mounted, a clean absolute path; "" without one
	VolumeName string

	PublicDomain string // a bare host name
	Port         string // what PORT says

	// Of a deployment's end and begin; negative when not set.
	Draining, Overlap, Healthcheck time.Duration

	RunUID     string // the uid that the container is started as, where it is set
	Dockerfile string // the image's build file, where it is set

	Faults []Fault
}

// Fault describes a variable with an invalid value. It omits the value, which is untrusted.
type Fault struct {
	Name string `json:"name"`
	Want string `json:"want"`
}

// Error says what the variable should be.
func (f Fault) Error() string { return f.Name + " is not " + f.Want }

// Detect reports whether this process runs on Railway, and reads Railway's variables.
//
// The environment name, the service name or the volume's mount path is enough. PORT is
// not, because many platforms set it. Nor is the deployment ID, which names the holder
// of the store's lock anywhere. A false positive listens on all interfaces but creates
// no store without a volume; a false negative fails the deploy's health check.
func Detect(getenv func(string) string) (Platform, bool) {
	r := envReader{getenv: getenv}
	on := slices.ContainsFunc([]string{EnvEnvironment, EnvService, EnvVolume}, func(name string) bool { return getenv(name) != "" })
	if !on {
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

// Fault finds the fault of a variable, nil when it has none.
func (p Platform) Fault(name string) *Fault {
	for i := range p.Faults {
		if p.Faults[i].Name == name {
			return &p.Faults[i]
		}
	}
	return nil
}

// Default is what a setting is on Railway when nobody set it.
type Default struct {
	Key   string // of the setting, as in the settings file
	Value string
	From  string // the variable it comes from, or "Railway"
}

// Defaults are the settings that are others on Railway than elsewhere: the edge
// reaches a service on all interfaces, over IPv6 as well, and names the client in
// X-Real-IP; logs are read from stdout, line by line; the store stands on the
// volume, and hosts come by the public domain.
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

// envReader reads variables and notes those it cannot use.
type envReader struct {
	getenv func(string) string
	faults []Fault
}

func (r *envReader) addFault(name, want string) string {
	r.faults = append(r.faults, Fault{name, want})
	return ""
}

// readText is a value that may stand in a line of text.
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

// readMountPath is a folder that a volume can be mounted on. A volume on / would be the
// container's own file system, and a relative path another place for each command.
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

var hostName = regexp.MustCompile(`^([A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?\.)+[A-Za-z]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?$`)

func (r *envReader) readDomain(name string) string {
	v := r.getenv(name)
	if v != "" && (len(v) > maxDomain || !hostName.MatchString(v)) {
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
	n, _ := strconv.Atoi(v) // a number by now
	return time.Duration(n) * time.Second
}
