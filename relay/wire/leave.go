package wire

// Error codes of a relay that refuses to end an enrolment.
const (
	CodeHasMail     = "HAS_MAIL"      // the host must pull and ack its queue first
	CodeHasHeldMail = "HAS_HELD_MAIL" // only held items are left, which the host cannot pull
)
