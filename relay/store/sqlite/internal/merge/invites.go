package merge

import (
	"encoding/json"

	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/store"
)

// invites closes each open invite whose latest state did not come from an intact
// replaced store. A backup or an access record may predate its last use or its revocation.
func (c *carry) invites() error {
	current := map[string]string{}
	if c.current != nil && c.r.Salvage == nil {
		for _, p := range c.current.Policies {
			if p.Kind == store.PolicyInvite {
				current[p.Subject] = p.Value
			}
		}
	}
	var unconfirmed []store.Policy
	err := c.t.Policies(store.PolicyInvite, "", func(p store.Policy) bool {
		if current[p.Subject] != string(p.Value) {
			unconfirmed = append(unconfirmed, p)
		}
		return true
	})
	if err != nil {
		return err
	}
	closed := 0
	for _, p := range unconfirmed {
		var invite store.Invite
		if json.Unmarshal(p.Value, &invite) != nil || invite.State(c.r.At) != store.InviteOpen {
			continue // a malformed invite admits nobody
		}
		invite.Ended, p.ChangedAt = store.InviteClosed, c.r.At
		if p.Value, err = json.Marshal(invite); err != nil {
			return err
		}
		if err := c.t.SetPolicy(p); err != nil {
			return err
		}
		closed++
	}
	if closed > 0 {
		c.warn("closed %s that may have been used or revoked since the backup: create new ones with agentmbx relay admin invites create",
			display.Plural(closed, "open invite"))
	}
	return nil
}
