package mcp

import (
	"cmp"
	"context"
	"encoding/json"
	"strconv"
	"strings"
	"unicode"

	"github.com/google/jsonschema-go/jsonschema"
	"github.com/modelcontextprotocol/go-sdk/mcp"

	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// clientArgument is an argument that Gemini CLI adds to every tool for its own use, and then passes on.
const clientArgument = "wait_for_previous"

// convertArguments converts each argument that has only one meaning to the type in the tool's
// schema. A model can correct its own mistake, but not a client that sends every value as a string.
func (s *server) convertArguments(next mcp.MethodHandler) mcp.MethodHandler {
	return func(ctx context.Context, method string, req mcp.Request) (_ mcp.Result, err error) {
		if call, ok := req.(*mcp.CallToolRequest); ok && call.Params != nil && s.inputs[call.Params.Name] != nil {
			if call.Params.Arguments, err = convertObject(call.Params.Arguments, s.inputs[call.Params.Name]); err != nil {
				return nil, err
			}
		}
		return next(ctx, method, req)
	}
}

// convertObject leaves whatever it cannot convert unchanged, for the SDK to report.
func convertObject(arguments json.RawMessage, schema *jsonschema.Schema) (json.RawMessage, error) {
	var given map[string]json.RawMessage
	object := arguments
	if text, isText := decodeText(arguments); isText {
		object = []byte(text)
	}
	if json.Unmarshal(object, &given) != nil {
		return arguments, nil
	}
	delete(given, clientArgument)
	for name, value := range given {
		property := schema.Properties[name]
		if isAbsent(value, property) {
			delete(given, name)
		} else if property != nil {
			given[name] = convert(name, value, property)
		}
	}
	if len(given) == 0 { // the SDK panics when it adds the defaults to null
		return nil, nil
	}
	return json.Marshal(given)
}

// isAbsent reports whether value is what models send for an optional argument that they do not use.
func isAbsent(value json.RawMessage, property *jsonschema.Schema) bool {
	if string(value) == "null" {
		return true
	}
	if property == nil {
		return false
	}
	isFreeText := property.Type == "string" && property.Enum == nil
	return string(value) == `""` && !isFreeText
}

func convert(name string, value json.RawMessage, schema *jsonschema.Schema) json.RawMessage {
	text, isText := decodeText(value)
	word := strings.ToLower(strings.TrimSpace(text))
	switch schema.Type {
	case "array":
		return convertList(name, value, schema.Items)
	case "string":
		if isText && schema.Enum != nil {
			return encode(word)
		}
		if isScalar := !isText && value[0] != '[' && value[0] != '{' && string(value) != "null"; isScalar {
			return encode(string(value))
		}
	case "boolean":
		if b, err := input.Bool(cmp.Or(word, string(value))); err == nil {
			return strconv.AppendBool(nil, b)
		}
	case "integer":
		if n, err := strconv.ParseFloat(word, 64); err == nil && json.Valid([]byte(word)) {
			return strconv.AppendFloat(nil, n, 'f', -1, 64)
		}
	}
	return value
}

// maxListItems is over the limit of every list, so a list that is cut to this length is still
// refused. Validating millions of items first would take seconds.
const maxListItems = max(host.MaxTags, wire.MaxRecipients, wire.MaxRefs) + 1

// convertList also accepts a single item, and a list that is encoded as a string. Only recipients
// may be separated by commas or spaces, because a ref or tag can contain those.
func convertList(name string, value json.RawMessage, item *jsonschema.Schema) json.RawMessage {
	text, isText := decodeText(value)
	var list []json.RawMessage
	switch {
	case json.Unmarshal(value, &list) == nil:
	case isText && json.Unmarshal([]byte(text), &list) == nil && list != nil:
	case isText && name == "to":
		isSeparator := func(r rune) bool { return r == ',' || unicode.IsSpace(r) }
		names := strings.FieldsFunc(text, isSeparator)
		return encode(append([]string{}, names[:min(len(names), maxListItems)]...))
	default:
		list = []json.RawMessage{value}
	}
	list = list[:min(len(list), maxListItems)]
	for i := range list {
		list[i] = convert(name, list[i], item)
	}
	return encode(list)
}

func decodeText(value json.RawMessage) (text string, isText bool) {
	isText = len(value) > 0 && value[0] == '"' && json.Unmarshal(value, &text) == nil
	return text, isText
}

func encode[T string | []string | []json.RawMessage](v T) json.RawMessage {
	encoded, _ := json.Marshal(v) // strings and parsed JSON cannot fail
	return encoded
}
