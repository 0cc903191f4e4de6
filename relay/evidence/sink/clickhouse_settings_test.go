package sink_test

import (
	"fmt"
	"math"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/sink/clickhousetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// profile turns "name=value name=value" into the XML of a settings profile.
func profile(settings string) (xml string) {
	for setting := range strings.FieldsSeq(settings) {
		name, value, _ := strings.Cut(setting, "=")
		xml += fmt.Sprintf("<%[1]s>%[2]s</%[1]s>", name, value)
	}
	return xml
}

// hostile holds unhelpful values for settings that every version has.
const hostile = `input_format_skip_unknown_fields=1 input_format_allow_errors_num=1000 input_format_allow_errors_ratio=1
	input_format_import_nested_json=1 date_time_input_format=best_effort output_format_json_quote_64bit_integers=0
	join_use_nulls=1 join_default_strictness=ALL max_result_rows=1 max_result_bytes=1 max_insert_block_size=1
	timeout_overflow_mode=break read_overflow_mode=break max_rows_to_read=1 extremes=1 force_primary_key=1
	send_progress_in_http_headers=1 enable_http_compression=1`

// testWholeEvents writes and deletes awkward events, and compares them with the view.
func testWholeEvents(t *testing.T, server *clickhousetest.Server, user string) {
	t.Helper()
	server.Query("CREATE DATABASE " + user)
	c := clickHouse(t, as(user, server.DSN(user)))
	text, large, extreme, deleted := event(t, 1, "s"), event(t, 2, "s"), event(t, math.MaxInt64, "s"), event(t, 3, "gone")
	text.Aggregate, text.Payload = `'; \N "é" 😀`, []byte(`{"null":null,"text":"\u0000\n\n;<>\u2028"}`)
	large.Payload = fmt.Appendf(nil, `{"text":%q}`, strings.Repeat("<", evidence.MaxPayload-20))
	extreme.Fence.Version, extreme.At = math.MaxInt64, time.Date(9999, 12, 31, 23, 59, 59, 999e6, time.UTC)
	events := []evidence.Event{checked(t, text), checked(t, large), checked(t, extreme)}
	for _, e := range events {
		write(t, c, e, deleted)
	}
	testkit.NoError(t, c.Bury(t.Context(), []evidence.Event{deleted}))
	testkit.NoError(t, c.Ready(t.Context()))
	wantView(t, server, user, events...)
}

func TestClickHouseHostileProfile(t *testing.T) {
	t.Parallel()
	testWholeEvents(t, clickhousetest.StartWithProfiles(t, map[string]string{"hostile": profile(hostile)}), "hostile")
}

// No test server has a queue for asynchronous inserts, a replica or a shard, so check that
// their settings are sent.
func TestClickHouseSendsSettings(t *testing.T) {
	inserts := 0
	server := clickhousetest.Mock(t, func(_ http.ResponseWriter, r *http.Request) {
		inserts++
		for setting := range strings.FieldsSeq(`input_format_skip_unknown_fields=0 input_format_allow_errors_num=0 input_format_allow_errors_ratio=0
			async_insert=0 wait_for_async_insert=1 insert_distributed_sync=1 insert_deduplicate=0 deduplicate_insert=disable
			timeout_overflow_mode=throw wait_end_of_query=1 send_progress_in_http_headers=0`) {
			if name, want, _ := strings.Cut(setting, "="); r.URL.Query().Get(name) != want {
				t.Errorf("got %s=%s; want %s", name, r.URL.Query().Get(name), want)
			}
		}
	})
	c := clickHouse(t, server.URL)
	write(t, c, event(t, 1, "s"))
	testkit.NoError(t, c.Bury(t.Context(), []evidence.Event{event(t, 1, "s")}))
	if inserts != 2 {
		t.Errorf("got %d inserts; want 2", inserts)
	}
}

// A server between 18.16 and today knows some of the newer settings, and gets those.
func TestClickHouseIntermediateVersion(t *testing.T) {
	inserts := 0
	server := clickhousetest.Mock(t, func(_ http.ResponseWriter, r *http.Request) {
		inserts++
		if r.URL.Query().Get("wait_for_async_insert") != "1" {
			t.Errorf("got %s; want wait_for_async_insert=1", r.URL.RawQuery)
		}
	})
	write(t, clickHouse(t, proxy(t, server.URL, func(w http.ResponseWriter, r *http.Request) bool {
		unknown := r.URL.Query().Has("deduplicate_insert") || r.URL.Query().Has("use_query_cache")
		if unknown {
			http.Error(w, "Code: 115. DB::Exception: Unknown setting", http.StatusNotFound)
		}
		return !unknown
	})), event(t, 1, "s"))
	if inserts != 1 {
		t.Errorf("got %d inserts; want 1", inserts)
	}
}
