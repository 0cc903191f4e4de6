package claim

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"syscall"

	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

// A holder identifies a claim and its process. All of it is in the name of the claim's file,
// which therefore appears in one step and needs no free blocks.
type holder struct {
	host      string
	boot      string // identifies the running kernel; "" if it is hidden
	device    string // identifies the mount within that kernel
	namespace string // the PID namespace; "" if it is unknown
	pid       int
	nonce     string
	takeover  bool // the file is another machine's claim, which this process is clearing
}

const takeoverSuffix = ".takeover"

var (
	holderName = lazyregexp.New(`^([a-z0-9-]*)_([a-z0-9-]*)_(\d+)_(\d*)_([1-9]\d{0,8})_([a-z0-9]+)(\.takeover)?$`)
	notInName  = lazyregexp.New(`[^a-z0-9-]`)
)

// thisProcess returns a new identity for a claim on a database in dir.
func thisProcess(dir string) (holder, error) {
	var st syscall.Stat_t
	if err := syscall.Stat(dir, &st); err != nil {
		return holder{}, &fs.PathError{Op: "stat", Path: dir, Err: err}
	}
	host, _ := os.Hostname() // the boot ID identifies the machine
	host, _, _ = strings.Cut(host, ".")
	return holder{
		host: nameField(host), boot: nameField(bootID()), device: fmt.Sprint(uint64(st.Dev)),
		namespace: pidNamespace(), pid: os.Getpid(), nonce: newNonce(),
	}, nil
}

func newNonce() string { return strings.ToLower(rand.Text()[:10]) }

// nameField makes s safe in a file name, even on a share that ignores case.
func nameField(s string) string {
	return notInName().ReplaceAllString(strings.ToLower(strings.TrimSpace(s)), "-")
}

func (h holder) fileName() string {
	name := strings.Join([]string{h.host, h.boot, h.device, h.namespace, strconv.Itoa(h.pid), h.nonce}, "_")
	if h.takeover {
		name += takeoverSuffix
	}
	return name
}

// parseHolder returns false for a file that is not a claim, such as one that NFS or FUSE
// renamed because it was removed while open.
func parseHolder(fileName string) (holder, bool) {
	m := holderName().FindStringSubmatch(fileName)
	if m == nil {
		return holder{}, false
	}
	pid, err := strconv.Atoi(m[5])
	return holder{host: m[1], boot: m[2], device: m[3], namespace: m[4], pid: pid, nonce: m[6], takeover: m[7] != ""}, err == nil
}

// sameMachine reports whether h and self share locks and memory. Containers on one kernel
// have different hostnames, so those count only if a boot ID is hidden.
func (h holder) sameMachine(self holder) bool {
	if h.device != self.device {
		return false
	}
	if h.boot == "" || self.boot == "" {
		return h.host == self.host
	}
	return h.boot == self.boot
}

// ended reports whether self can prove that h's process no longer exists.
func (h holder) ended(self holder) bool {
	if h.boot == "" || h.namespace == "" || h.boot != self.boot || h.namespace != self.namespace {
		return false
	}
	return errors.Is(syscall.Kill(h.pid, 0), syscall.ESRCH)
}
