// Producer uses every Go name that stays compatible, as an application that writes evidence would.
// It writes to the outbox file in its argument.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/file"
	"github.com/agentmbx/agentmbx/relay/evidence/postgres"
)

// These need a database, so only their signatures are checked.
var (
	_ func(context.Context, string) (int, error)                    = postgres.Migrate
	_ func(context.Context, string) (*postgres.Outbox, error)       = postgres.Open
	_ func(context.Context, pgx.Tx, uuid.UUID) error                = postgres.SetOrg
	_ func(context.Context, pgx.Tx, ...evidence.Event) (int, error) = postgres.Write
	_ func(context.Context, pgx.Tx, string, int64) error            = postgres.Touch
	_ func(context.Context, pgx.Tx, string) error                   = postgres.Tombstone
)

func main() {
	fmt.Println("role", postgres.AppRole)
	if err := produce(context.Background(), os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

func produce(ctx context.Context, path string) (err error) {
	var outbox *file.Outbox
	if outbox, err = file.Open(ctx, path); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, outbox.Close()) }()

	org, session, version := uuid.New(), "session-1", int64(1)
	event := evidence.Event{
		ID: uuid.New(), OrgID: org, Type: "run.committed", Aggregate: "run/1", AggregateSeq: version,
		Payload: json.RawMessage(`{"tokens":7}`), Class: evidence.Metadata,
		Fence: evidence.Fence{Resource: evidence.Session, ID: session, Version: version},
	}
	if event, err = evidence.Check(event, time.Now()); err != nil {
		return err
	}
	if err := outbox.Touch(ctx, org, session, version); err != nil {
		return err
	}
	for range 2 { // the second is a duplicate
		written, err := outbox.Put(ctx, []evidence.Event{event})
		if err != nil {
			return err
		}
		fmt.Println("written", written)
	}

	event.Class = evidence.Class("prohibited")
	_, err = evidence.Check(event, time.Now())
	if refused, ok := errors.AsType[*evidence.RefusedError](err); ok {
		fmt.Println("refused", refused.Code)
	}
	return outbox.Tombstone(ctx, org, session)
}
