package postgres_test

import (
	"context"
	"encoding/json"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/postgres"
)

// An application commits a run and its event in one transaction.
func ExampleWrite() {
	type run struct {
		ID, Session string
		Tokens      int
	}
	commit := func(ctx context.Context, pool *pgxpool.Pool, org uuid.UUID, r run) error {
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			if err := postgres.SetOrg(ctx, tx, org); err != nil {
				return err
			}
			if _, err := tx.Exec(ctx, "UPDATE runs SET committed = true WHERE id = $1", r.ID); err != nil {
				return err
			}
			payload, err := json.Marshal(map[string]any{"tokens": r.Tokens})
			if err != nil {
				return err
			}
			_, err = postgres.Write(ctx, tx, evidence.Event{
				OrgID: org, Type: "run.committed", Aggregate: "run/" + r.ID, AggregateSeq: 1,
				Payload: payload, Class: evidence.Metadata,
				Fence: evidence.Fence{Resource: evidence.Session, ID: r.Session, Version: 1},
			})
			return err
		})
	}
	_ = commit
}
