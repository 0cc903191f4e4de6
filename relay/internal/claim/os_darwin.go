package claim

import "golang.org/x/sys/unix"

// bootID returns "" if a sandbox hides it.
func bootID() string {
	id, err := unix.Sysctl("kern.bootsessionuuid")
	if err != nil {
		return ""
	}
	return id
}

// pidNamespace is constant, because macOS has only one.
func pidNamespace() string { return "0" }

// refresh does nothing: macOS has no call for it.
func refresh(string) error { return nil }

func nameIsCached(string) bool { return false }
