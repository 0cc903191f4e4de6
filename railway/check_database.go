package railway

import (
	"fmt"

	"github.com/agentmbx/agentmbx/relay/util/display"
)

// The checks in this file replace those of the volume for a relay on PostgreSQL.

func (c *checker) checkNoVolume() {
	if c.Platform.Volume != "" {
		c.warn("volume", "a service with a volume has only one replica, and stops for each deploy", "detach the volume once the store is in PostgreSQL")
		return
	}
	c.ok("volume", "none is needed: the store is in PostgreSQL")
}

func (c *checker) checkDatabase() {
	switch s := c.Settings; {
	case c.Store.Fault != nil:
		c.fail("store", fmt.Sprintf("the database cannot be used: %v", c.Store.Fault), "check the database service, and that MBX_RELAY_DATABASE_URL refers to it")
	case !c.Store.Exists && s.RestoreFrom == "" && !s.RestoreIfEmpty && !s.Init:
		c.fail("store", "the database has no store", "if this is the first start, set MBX_RELAY_INIT=1; otherwise correct MBX_RELAY_DATABASE_URL, move the store with agentmbx relay migrate, or restore a backup")
	default:
		c.reportStoreState("database")
	}
}

func (c *checker) checkDatabaseKey() {
	switch k := c.Key; {
	case k.Env != "" && k.Store != "" && k.Env != k.Store:
		c.fail("relay key", fmt.Sprintf("MBX_RELAY_KEY is %s, but the store's key is %s", k.Env, k.Store), "set MBX_RELAY_KEY to the store's key, or MBX_RELAY_DATABASE_URL to this key's database")
	case k.Env != "" && c.Store.Fault != nil:
		c.ok("relay key", "MBX_RELAY_KEY is "+k.Env)
	case k.Env != "" || k.EnvBad: // a missing key is a settings fault
		c.checkKey()
	}
}

func (c *checker) checkDatabaseBackups() {
	if c.Settings.BackupURL == "" {
		c.warn("backups", "there is no bucket, so the next deploy deletes the backups", "set the variables that agentmbx railway vars --database SERVICE --bucket NAME prints")
		return
	}
	c.checkBucket("database")
}

func (c *checker) checkReplicaCount() {
	text := display.Plural(c.Relay.Replicas, "live replica")
	if c.Platform.Replica != "" {
		text += " (this is " + c.Platform.Replica + ")"
	}
	switch c.Relay.Replicas {
	case 0: // the relay check reports it
	case 1:
		c.warn("replicas", text+", so a crash is an outage", "raise the number of replicas in the service's settings")
	default:
		c.ok("replicas", text)
	}
}
