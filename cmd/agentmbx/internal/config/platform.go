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
	return platform != nil && errors.As(err, &p) && p.Op == "lstat" && (errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.ENOTDIR))
}

// Platform is what the platform says, and whether there is one.
func Platform() (railway.Platform, bool) { return railway.Detect(os.Getenv) }

// platformDefaults are the settings that are others on the platform, by their keys.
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
