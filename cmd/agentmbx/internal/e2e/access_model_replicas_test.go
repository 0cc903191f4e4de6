package e2e

import "github.com/agentmbx/agentmbx/relay/util/testkit"

// newReplica returns a replica with the relay's settings and an empty folder. It is not started.
func (d *modelRelay) newReplica() *modelRelay {
	replica := *d
	replica.dir = d.t.TempDir()
	return &replica
}

// addReplica checks a second replica that lacks the authority setting.
func (s *scenario) addReplica() bool {
	first := s.relay
	if !first.onPostgres || first.bucketDown {
		return false
	}
	second := first.newReplica()
	second.settings.authority = ""
	s.logf("start a second replica without the authority")
	s.relay = second
	if second.serve() {
		s.check()
		s.relay = first
		s.changeTokens()
		s.changeJobs()
		s.relay = second
		s.checkTokens()
		s.checkJobs()
		second.client.Close()
		second.Stop()
	} else if s.model.authority() != accountAuthority {
		s.t.Fatalf("the replica does not start: %v", second.Err)
	}
	s.relay = first
	return true
}

// emptyDatabase empties the database while one of two replicas has a backup in its folder. That
// replica starts first, starts second or keeps running.
func (s *scenario) emptyDatabase() bool {
	holder := s.relay
	if !holder.onPostgres || holder.bucketDown || s.emptiedDatabase {
		return false
	}
	s.emptiedDatabase = true
	if s.folderBackup.source == "" || s.folderBackup.key.Public() != holder.key.Public() {
		s.takeBackup()
		s.revoke()
	}
	keepsRunning := !holder.settings.bucket && holder.settings.authority == s.authority && s.chance(30)
	if keepsRunning {
		holder.awaitIdle()
	} else {
		s.stop()
		holder.settings = s.allSettings()
		holder.settings.bucket = holder.settings.bucket && !s.bucketInDoubt && s.chance(35)
	}
	s.logf("empty the database; the replica that has a backup keeps running: %t", keepsRunning)
	holder.database.replaceWith("template1")
	s.model.store = factSet{}
	s.restoreTokens(nil) // a start may restore from the bucket
	s.noteStart(holder.settings)

	other, holderServes := holder.newReplica(), keepsRunning
	if !holderServes && s.chance(50) {
		s.logf("the replica that has a backup starts first")
		if holderServes = holder.serve(); !holderServes {
			s.wantReport("it has backups of a lost store", holder.Output.String(), "an empty relay would admit revoked hosts")
		}
	}
	if !other.serve() {
		s.t.Fatalf("the replica without backups does not start: %v\n%s", other.Err, other.Output)
	}
	if !holderServes && !holder.serve() {
		s.t.Fatalf("the replica that has a backup does not start: %v", holder.Err)
	}
	replaced := !holder.settings.bucket || holder.hasCondition(storeReplaced)
	if replaced {
		s.checkReplacedStore(holder)
		s.checkReplacedStore(other)
		s.reach(databaseEmptied)
	} else {
		s.checkRevoked()
	}
	other.client.Close()
	other.Stop()

	s.startedEmpty = true
	if replaced && s.chance(25) {
		s.acceptEmptyStore()
		s.folderBackup = storeCopy{}
		return true
	}
	if replaced { // it takes no backups, so it does not become idle
		holder.client.Close()
		holder.Stop()
	} else {
		s.stop()
	}
	s.logf("restore the replica's backup")
	s.restoreOver(s.folderBackup, holder.settings)
	return true
}

// checkReplacedStore requires a replica to be unhealthy and to refuse every enrolment.
func (s *scenario) checkReplacedStore(replica *modelRelay) {
	testkit.WaitUntil(replica.t, "each replica reports that the database was emptied", func() bool {
		return replica.hasCondition(storeReplaced) && !replica.status().Ready
	})
	caller := s.stranger.current().caller()
	challenge, err := replica.client.Challenge(s.t.Context(), caller)
	if err == nil && replica.client.Enrol(s.t.Context(), caller, "", challenge, nil) == nil {
		s.t.Fatal("a host can enrol in an emptied database")
	}
}

// acceptEmptyStore gives up the earlier store, as the operator may.
func (s *scenario) acceptEmptyStore() {
	s.logf("accept the new store")
	s.act(true, "conditions", "acknowledge", storeReplaced)
	testkit.WaitUntil(s.relay.t, "the relay serves hosts again", func() bool { return s.relay.status().Ready })
}
