package config

import (
	"errors"
	"io/fs"
	"os"
	"syscall"

	"github.com/agentmbx/agentmbx/railway"
)

// PlatformSettings are for a relay on a platform. Elsewhere they change nothing.
type PlatformSettings struct {
	// Init makes a new store where there is none. On Railway a volume without a
	// store is otherwise taken for the wrong one. Flag --init; MBX_RELAY_INIT; file
	// init.
	Init bool
}

func platformSettings(p *PlatformSettings) []setting {
	return []setting{
		{Key: "init", flag: "init", Env: []string{"MBX_RELAY_INIT"}, kind: yesno,
			doc: "make a new store on an empty Railway volume; where a store is, it changes nothing", want: "1 or 0 (also true or false)", set: setYesNo(&p.Init)},
	}
}

func setYesNo(to *bool) func(string) error {
	return func(v string) error {
		switch v {
		case "1", "true":
			*to = true
		case "0", "false", "":
			*to = false
		default:
			return errValue
		}
		return nil
	}
}

// outOfReach reports whether the folder of the settings file is none that we may
// look into, on a platform: the start is refused for that in better words.
func outOfReach(err error, platform map[string]railway.Default) bool {
	var p *fs.PathError
	return platform != nil && errors.As(err, &p) && p.Op == "stat" && (errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.ENOTDIR))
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
