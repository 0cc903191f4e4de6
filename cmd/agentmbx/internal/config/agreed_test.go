package config

import (
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
)

func TestAdopt(t *testing.T) {
	replica := Settings{Limits: relay.DefaultLimits(), BackupKeep: 2, BackupSchedule: "off", BackupURL: "s3://bucket/relay"}
	for _, f := range relay.LimitFields(&replica.Limits) {
		if !slices.Contains(derivedLimits, f.Name) {
			*f.Value = f.Max
		}
	}
	s := Settings{Limits: relay.DefaultLimits(), BackupKeep: 7, BackupSchedule: "@daily"}
	if err := s.Adopt(replica.Agreed()); err != nil || s.Limits != replica.Limits || s.BackupKeep != 7 || s.BackupSchedule != "@daily" || s.BackupURL != "" {
		t.Errorf("got %v, %v; want only the replica's limits", s.Agreed(), err)
	}
}

// A replica stores its ages as Go prints them, which has the unit m.
func TestAdoptReadsAgesInMinutes(t *testing.T) {
	for _, age := range []time.Duration{3 * time.Minute, 90 * time.Minute, 61 * time.Second} {
		var s Settings
		if err := s.Adopt(map[string]string{"MBX_RELAY_FORGET_AFTER": Settings{ForgetAfter: age}.Agreed()["MBX_RELAY_FORGET_AFTER"]}); err != nil || s.ForgetAfter != age {
			t.Errorf("got %v, %v; want %v", s.ForgetAfter, err, age)
		}
	}
}
