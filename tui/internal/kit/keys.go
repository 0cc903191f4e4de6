package kit

import "github.com/agentmbx/agentmbx/tui/internal/widget"

// The keys of every list, apart from widget.MovementKeys. A screen declares its own keys in its
// actions. The app reserves q, r, p, w, ?, : and the digits.
var (
	KeyOpen      = widget.Bind("open", "enter")
	KeyFilter    = widget.Bind("filter", "/")
	KeyMark      = widget.Bind("mark", " ")
	KeyMarkAll   = widget.Bind("mark all", "A", "ctrl+a")
	KeyMarkRange = widget.Bind("mark a range", "V", "ctrl+@")
	KeyCopy      = widget.Bind("copy", "y")
)

// viewKey switches between the views of a screen.
const viewKey = "o"

var keyOnlyKind = widget.Bind("this kind or all", viewKey)
