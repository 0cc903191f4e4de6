package api

import (
	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The files named calls declare each route beside its method of Client. Package admin documents the calls.

// Requests and responses of the calls that have no struct in package admin.
type (
	noArgs   struct{}
	keyQuery struct {
		Key wire.PublicKey `json:"key"`
	}
	textQuery struct {
		Text string `json:"text"`
	}
	runQuery struct {
		ID int64 `json:"id"`
	}
	deliveryQuery struct {
		ID string `json:"id"`
	}
	restoreQuery struct {
		ID string `json:"id"`
	}
	accountQuery struct {
		Account string `json:"account"`
	}
	pruneRequest struct {
		admin.Action
		DryRun bool `json:"dry_run"`
	}
	epochResponse struct {
		Epoch string `json:"epoch"`
	}
)
