package config

import (
	"errors"
	"io/fs"
	"os"
	"syscall"

	"github.com/agentmbx/agentmbx/railway"
)

// PlatformSettings says when a new store may be created.
type PlatformSettings struct {
	Init bool
}

// isInaccessible reports whether, on a platform, the store's folder is inaccessible.
func isInaccessible(err error, platform map[string]railway.Default) bool {
	var p *fs.PathError
	if platform == nil || !errors.As(err, &p) || p.Op != "lstat" {
		return false
	}
	return errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.ENOTDIR)
}

// Platform returns Railway's environment and reports whether the process runs there.
func Platform() (railway.Platform, bool) { return railway.Detect(os.Getenv) }

// platformDefaults returns Railway's defaults by setting key, or nil when not running on Railway.
func platformDefaults() map[string]railway.Default {
	p, on := Platform()
	if !on {
		return nil
	}
	m := make(map[string]railway.Default)
	for _, d := range p.Defaults() {
		m[d.Key] = d
	}
	return m
}
