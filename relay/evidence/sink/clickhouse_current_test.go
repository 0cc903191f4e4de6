//go:build integration

package sink_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/sink/clickhousetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// locked is like profile, and forbids the user to change the settings.
func locked(settings string) string {
	var constraints string
	for setting := range strings.FieldsSeq(settings) {
		name, _, _ := strings.Cut(setting, "=")
		constraints += " " + name + "=<const/>"
	}
	return profile(settings) + "<constraints>" + profile(constraints) + "</constraints>"
}

// Settings and constraints that 18.16 does not have.
func TestClickHouseCurrentProfiles(t *testing.T) {
	t.Parallel()
	server := clickhousetest.StartWithProfiles(t, map[string]string{
		"hostile": profile(hostile + ` input_format_defaults_for_omitted_fields=0 input_format_null_as_default=0
			async_insert=1 wait_for_async_insert=0 insert_deduplication_token=same min_chunk_bytes_for_parallel_parsing=100
			date_time_overflow_behavior=throw session_timezone=Asia/Tokyo data_type_default_nullable=1 default_table_engine=Memory
			describe_compact_output=1 describe_include_virtual_columns=1 limit=1 offset=1
			output_format_tsv_crlf_end_of_line=1 asterisk_include_materialized_columns=1 enable_analyzer=0`),
		"constrained": locked(`input_format_skip_unknown_fields=1 input_format_allow_errors_num=0 async_insert=1 wait_for_async_insert=1
			insert_deduplicate=1 deduplicate_insert=enable max_result_rows=1000`),
		"cached":       profile("use_query_cache=1"),
		"shared_token": profile("insert_deduplication_token=same"),
		"no_wait":      locked("wait_for_async_insert=0"),
		"skips_rows":   locked("input_format_allow_errors_num=10"),
	})
	for _, user := range []string{"hostile", "constrained", "cached"} {
		t.Run(user, func(t *testing.T) { testWholeEvents(t, server, user) })
	}
	for user, setting := range map[string]string{"no_wait": "wait_for_async_insert", "skips_rows": "input_format_allow_errors_num"} {
		t.Run(user, func(t *testing.T) {
			_, err := clickHouse(t, as(user, server.DSN("default"))).Write(t.Context(), []evidence.Event{event(t, 1, "s")})
			if !strings.Contains(fmt.Sprint(err), setting) {
				t.Errorf("got %v; want an error that names %s", err, setting)
			}
		})
	}
	for _, user := range []string{"shared_token", "constrained"} {
		t.Run("deduplication as "+user, func(t *testing.T) {
			database := "replay_" + user
			server.Query("CREATE DATABASE " + database)
			c := clickHouse(t, as(user, server.DSN(database)))
			testkit.NoError(t, c.Ready(t.Context()))
			server.Query("ALTER TABLE " + database + ".evidence_events MODIFY SETTING non_replicated_deduplication_window = 100")
			first, second := event(t, 1, "s"), event(t, 2, "s")
			write(t, c, first)
			server.Query("DELETE FROM " + database + ".evidence_events WHERE 1")
			write(t, c, first)
			write(t, c, second)
			wantView(t, server, database, first, second)
		})
	}
	t.Run("readers", func(t *testing.T) {
		for _, setting := range []string{"join_use_nulls=1", "join_default_strictness=''", "any_join_distinct_right_table_keys=1", "enable_analyzer=0", "asterisk_include_materialized_columns=1", "readonly=1"} {
			if got := server.Query("SELECT count() FROM constrained.evidence SETTINGS " + setting); got != "3" {
				t.Errorf("%s: got %s events; want 3", setting, got)
			}
		}
	})
}
