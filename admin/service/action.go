package service

// Arguments of Action.validate.
const (
	reasonOptional = false
	reasonRequired = true
)
