package relay

const (
	mib = 1 << 20
	gib = 1 << 30

	// maxBody is the largest request body that an endpoint accepts (protocol.md §4).
	maxBody = 8 * mib

	// The largest quota, as a default or for one host or account.
	maxQuotaItems = 10_000_000
	maxQuotaHosts = 10_000_000
	maxQuotaBytes = 1024 * gib
)

// Limits bounds what the relay accepts, stores and serves. See [DefaultLimits] for the
// defaults and [LimitFields] for the valid ranges.
type Limits struct {
	MaxItemBytes      int64 // size of one encoded item
	MaxBatch          int64 // items in one push
	MaxPull           int64 // items in one page of a pull
	MaxPullBytes      int64 // bytes of encoded items in one page of a pull
	MaxTargets        int64 // targets of one item
	RetentionDays     int64 // days until an undelivered v2 item expires
	MaxQueueItems     int64 // items waiting for one target
	MaxQueueBytes     int64 // bytes waiting for one target
	MaxSenderItems    int64 // of those, items from one sender
	MaxSenderBytes    int64 // of those, bytes from one sender
	MaxOwnerItems     int64 // items waiting for all hosts of one owner
	MaxOwnerBytes     int64 // bytes waiting for all hosts of one owner
	PushesPerMinute   int64 // push requests from one host
	EnrolPerMinute    int64 // challenge, enrol and rotate requests from one client address
	OpenChallenges    int64 // challenges issued and not yet used
	Enrolments        int64 // live enrolments
	PerName           int64 // live enrolments with one name; above this, requests signed by name are refused
	RateKeys          int64 // hosts or addresses tracked by one rate limiter
	BodyBytesInFlight int64 // bytes of request bodies being read concurrently
	PollsPerKey       int64 // long polls waiting for one key
	Polls             int64 // long polls waiting in total
	MaxWaitS          int64 // longest wait of one long poll, in seconds; 0 disables waiting
	RotationsPerDay   int64 // key rotations of one host in any 24 hours; 0 means the default
	AccountHosts      int64 // hosts of one account; 0 means no limit
	MaxStreamS        int64 // longest streamed poll, in seconds; 0 disables them
}

// defaultMaxWaitS is the default of Limits.MaxWaitS.
const defaultMaxWaitS = 25

// LimitField describes one limit. The settings, the relay's info response and the
// settings reference are all generated from [LimitFields].
type LimitField struct {
	Name     string // protocol name, such as "max_item_bytes"
	Value    *int64 // points to the field in Limits
	Min, Max int64  // valid range, inclusive
	Default  int64
	Served   bool   // included in GET /v2/relay/info
	Doc      string // short description
}

// LimitFields lists every limit, in the order of protocol.md, with Value
// pointing into l.
func LimitFields(l *Limits) []LimitField {
	const served, unserved = true, false
	const many = 10_000_000
	return []LimitField{
		{"max_item_bytes", &l.MaxItemBytes, 1, 4 * mib, 1 * mib, served, "size of one encoded item in bytes"},
		{"max_batch", &l.MaxBatch, 1, 10_000, 200, served, "items in one push"},
		{"max_pull", &l.MaxPull, 1, 10_000, 500, served, "items in one page of a pull"},
		{"max_pull_bytes", &l.MaxPullBytes, 1, 64 * mib, 8 * mib, served, "bytes of encoded items in one page of a pull"},
		{"max_targets", &l.MaxTargets, 1, 1024, 64, served, "targets of one item"},
		{"retention_days", &l.RetentionDays, 1, 3650, 14, served, "days until an undelivered item expires"},
		{"max_queue_items", &l.MaxQueueItems, 1, maxQuotaItems, 10_000, served, "items waiting for one target"},
		{"max_queue_bytes", &l.MaxQueueBytes, 1, maxQuotaBytes, 50 * mib, served, "bytes waiting for one target"},
		{"max_sender_items", &l.MaxSenderItems, 1, maxQuotaItems, 2_000, served, "items from one sender waiting for one target"},
		{"max_sender_bytes", &l.MaxSenderBytes, 1, maxQuotaBytes, 20 * mib, served, "bytes from one sender waiting for one target"},
		{"max_owner_items", &l.MaxOwnerItems, 1, maxQuotaItems, 10_000, served, "items waiting for all hosts of one owner"},
		{"max_owner_bytes", &l.MaxOwnerBytes, 1, maxQuotaBytes, 50 * mib, served, "bytes waiting for all hosts of one owner"},
		{"pushes_per_minute", &l.PushesPerMinute, 1, 1_000_000, 120, unserved, "push requests per minute from one host"},
		{"enrol_per_minute", &l.EnrolPerMinute, 1, 1_000_000, 30, unserved, "challenge, enrol and rotate requests per minute from one client address"},
		{"open_challenges", &l.OpenChallenges, 1, 1_000_000, 10_000, unserved, "open enrolment challenges"},
		{"enrolments", &l.Enrolments, 1, many, 100_000, unserved, "live enrolments"},
		{"per_name", &l.PerName, 1, 1_000, 16, unserved, "live enrolments with the same name"},
		{"rate_keys", &l.RateKeys, 1, many, 50_000, unserved, "hosts or addresses tracked by one rate limiter"},
		{"body_bytes_in_flight", &l.BodyBytesInFlight, maxBody, 64 * gib, 256 * mib, unserved, "bytes of request bodies being read concurrently"},
		{"polls_per_key", &l.PollsPerKey, 1, 1_000, 4, unserved, "concurrent long polls per host key"},
		{"polls", &l.Polls, 1, 1_000_000, 20_000, unserved, "concurrent long polls in total"},
		{"max_wait_s", &l.MaxWaitS, 0, 120, defaultMaxWaitS, served, "seconds a long poll may wait (0 disables waiting)"},
		{"rotations_per_day", &l.RotationsPerDay, 1, 10_000, 24, served, "key rotations of one host in any 24 hours"},
		{"account_hosts", &l.AccountHosts, 0, maxQuotaHosts, 0, unserved, "hosts of one account (0 means no limit)"},
		{"max_stream_s", &l.MaxStreamS, 0, 900, 240, unserved, "seconds a long poll with keep-alives may last (0 disables them, as does a max_wait_s below 25)"},
	}
}

// DefaultLimits returns the default value of every limit.
func DefaultLimits() Limits {
	var l Limits
	for _, f := range LimitFields(&l) {
		*f.Value = f.Default
	}
	return l
}

// StreamSeconds returns how long a streamed poll may last. An operator who has lowered MaxWaitS needs
// short requests, so it is 0 then.
func (l Limits) StreamSeconds() int64 {
	if l.MaxWaitS < defaultMaxWaitS {
		return 0
	}
	return l.MaxStreamS
}
