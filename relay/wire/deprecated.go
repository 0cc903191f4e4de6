package wire

// PairSlotKept is the former name of [PairSlotRetention].
//
// Deprecated: Use [PairSlotRetention].
const PairSlotKept = PairSlotRetention

// Cut is the former name of [TruncateUTF16].
//
// Deprecated: Use [TruncateUTF16].
func Cut(s string, limit int) string { return TruncateUTF16(s, limit) }
