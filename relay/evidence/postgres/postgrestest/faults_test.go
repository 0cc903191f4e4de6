package postgrestest

//test:package race

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

func TestFaults(t *testing.T) {
	ctx, primary := t.Context(), Start(t)
	_, dsn, err := primary.OwnedDatabase(ctx)
	if err != nil {
		t.Fatal(err)
	}
	network := primary.Forward(t)
	dsn = network.Via(dsn)
	const insert = "INSERT INTO numbers VALUES (1)"
	wantRows := func(after string, want int) {
		t.Helper()
		conn, err := pgx.Connect(ctx, dsn)
		if err != nil {
			t.Fatalf("after %s: %v", after, err)
		}
		defer conn.Close(ctx)
		var got int
		if err := conn.QueryRow(ctx, "SELECT count(*) FROM numbers").Scan(&got); err != nil || got != want {
			t.Fatalf("after %s: got %d rows, %v; want %d", after, got, err, want)
		}
	}
	primary.Exec(t, dsn, "CREATE TABLE numbers (n int)")

	network.LoseResponse("INSERT")
	if execStatements(ctx, dsn, insert) == nil {
		t.Error("the response was not lost")
	}
	wantRows("a lost response", 1)

	const delay = 10 * time.Millisecond
	network.SetDelay(delay)
	began, before := time.Now(), network.RoundTrips()
	wantRows("a delay", 1)
	if took, trips := time.Since(began), network.RoundTrips()-before; trips < 2 || took < time.Duration(trips)*delay {
		t.Errorf("%d round trips took %v with a delay of %v", trips, took, delay)
	}
	network.SetDelay(0)

	primary.Stop(t)
	if execStatements(ctx, dsn, insert) == nil {
		t.Error("a stopped server accepted a write")
	}
	primary.Resume(t)
	primary.Set(t, "default_transaction_read_only", "on")
	if execStatements(ctx, dsn, insert) == nil {
		t.Error("a read-only server accepted a write")
	}
	primary.Set(t, "default_transaction_read_only", "off")

	standby := primary.StartStandby(t)
	primary.Exec(t, dsn, insert)
	standby.Lag(t)
	primary.Exec(t, dsn, insert)
	wantRows("three inserts", 3)
	standby.Promote(t)
	network.Switch(standby.Server)
	wantRows("a failover", 2)
	standby.Exec(t, dsn, insert)
}
