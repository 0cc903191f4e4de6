package sink

import (
	"context"
	"errors"
	"fmt"
	"net/url"

	"github.com/agentmbx/agentmbx/relay/evidence"
)

// deduplicationToken replaces an insert's content as its identity for deduplication.
const deduplicationToken = "insert_deduplication_token"

// clickHouseSettings are sent with every statement, so that neither a new default nor a
// user's profile changes its meaning. A server that does not know a setting also lacks the
// feature. If a constraint forbids a required value, events could be lost, so the sink
// does not write. The other settings have a second safeguard, or can only cause errors.
//
// Settings for omitted fields, nulls, date parsing, time zones and integer quoting do not
// apply: each row has every column, as a JSON string or integer, and no JSON is read back.
var clickHouseSettings = []struct {
	name, value string
	required    bool
}{
	// Store every field of every row, or fail.
	{"input_format_skip_unknown_fields", "0", false},
	{"input_format_allow_errors_num", "0", true},
	{"input_format_allow_errors_ratio", "0", true},
	{"timeout_overflow_mode", "throw", true},

	// Respond only when the rows are stored. An asynchronous insert also shares its
	// errors with other clients' rows.
	{"async_insert", "0", false},
	{"wait_for_async_insert", "1", true},
	{"insert_distributed_sync", "1", false},

	// Store a replayed batch again: its first copy may have been deleted.
	{"insert_deduplicate", "0", false},
	{"deduplicate_insert", "disable", false},
	{deduplicationToken, "", true},

	// Accept every valid event. The parallel parser limits the size of a row, and
	// occurred_at ends in 2106.
	{"input_format_parallel_parsing", "0", false},
	{"date_time_overflow_behavior", "ignore", false},

	// Report errors in the HTTP status and as plain text.
	{"send_progress_in_http_headers", "0", false},
	{"http_write_exception_in_output_format", "0", false},

	// Read the statements as written, and return complete, current results.
	{"dialect", "clickhouse", false},
	{"data_type_default_nullable", "0", false},
	{"describe_compact_output", "0", false},
	{"max_result_rows", "0", false},
	{"max_result_bytes", "0", false},
	{"limit", "0", false},
	{"offset", "0", false},
	{"use_query_cache", "0", false},
}

// negotiateSettings returns the settings that the server knows and this user may set. It tries
// them instead of reading system.settings, whose result depends on the same settings.
func (c *ClickHouse) negotiateSettings(ctx context.Context) (url.Values, error) {
	settings := url.Values{}
	for _, s := range clickHouseSettings {
		settings.Set(s.name, s.value)
	}
	_, err := c.query(ctx, settings, "SELECT 1", nil)
	if code := errorCode(err); code != codeUnknownSetting && code != codeSettingConstraint {
		return settings, err
	}
	for _, s := range clickHouseSettings {
		_, err := c.query(ctx, url.Values{s.name: {s.value}}, "SELECT 1", nil)
		switch code := errorCode(err); {
		case code == codeSettingConstraint && s.required:
			return nil, fmt.Errorf("%w: ClickHouse does not let this user set %s to %q, so events could be lost; remove that constraint from the user's profile",
				evidence.ErrSinkMisconfigured, s.name, s.value)
		case code == codeSettingConstraint, code == codeUnknownSetting:
			settings.Del(s.name)
		case code == 0 && err != nil:
			return nil, err
		}
		// Any other code is about the statement, which ran without the other settings.
	}
	return settings, nil
}

// errorCode returns ClickHouse's code for err, or 0 if it has none.
func errorCode(err error) int {
	if e, ok := errors.AsType[*clickHouseError](err); ok {
		return e.Code
	}
	return 0
}
