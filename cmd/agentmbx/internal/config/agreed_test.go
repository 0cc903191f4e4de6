package config

import (
	"slices"
	"testing"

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
