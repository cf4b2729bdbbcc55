package expression

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/rondodb/rondo/cluster/dynamotable/item"
)

const (
	maxLength      = 4096 // bytes of an expression
	maxOperators   = 300  // operators and functions in an expression
	maxPlaceholder = 255  // bytes

	// maxNesting limits the recursion of the parser. It lets every operator have its own parentheses.
	maxNesting = maxOperators + 1
)

// Placeholders holds the ExpressionAttributeNames and ExpressionAttributeValues that the expressions
// of one request share, and records which of them are used. It is not safe for concurrent use.
type Placeholders struct {
	Names  map[string]string
	Values item.Item

	used map[string]bool
}

func (p *Placeholders) markUsed(placeholder string) {
	if p.used == nil {
		p.used = map[string]bool{}
	}
	p.used[placeholder] = true
}

// CheckAllUsed returns an error if a placeholder is in none of the expressions parsed so far.
func (p *Placeholders) CheckAllUsed() error {
	for name := range p.Names {
		if !p.used[name] || name[0] != '#' {
			return item.Errorf("Value provided in ExpressionAttributeNames unused in expressions: keys: {%.60s}", name)
		}
	}
	for _, value := range p.Values {
		if !p.used[value.Name] || value.Name[0] != ':' {
			return item.Errorf("Value provided in ExpressionAttributeValues unused in expressions: keys: {%.60s}", value.Name)
		}
	}
	return nil
}

// parser reads one expression by recursive descent. After the first error it is at the end of the
// text, so all loops end, and callers need to check only finish.
type parser struct {
	parameter    string // such as "FilterExpression", for messages
	placeholders *Placeholders

	token string // the current token; "" at the end
	rest  string // the text after it
	err   error

	nesting   int
	operators int
}

func newParser(parameter, text string, placeholders *Placeholders) *parser {
	p := &parser{parameter: parameter, placeholders: placeholders, rest: text}
	p.advance()
	switch {
	case len(text) > maxLength:
		p.fail("Expression size has exceeded the maximum allowed size; expression size: %d, but the limit is %d", len(text), maxLength)
	case p.token == "":
		p.fail("The expression can not be empty; omit the parameter instead")
	}
	return p
}

func (p *parser) fail(format string, args ...any) {
	if p.err == nil {
		p.err = item.Errorf("Invalid %s: %s", p.parameter, fmt.Sprintf(format, args...))
	}
	p.token = ""
	p.rest = ""
}

// failOn fails with an error unless it is nil.
func (p *parser) failOn(err error) {
	if err != nil {
		p.fail("%v", err)
	}
}

func (p *parser) failExpecting(expected string) {
	if p.token == "" {
		p.fail(`Syntax error; token: "<EOF>": expected %s`, expected)
		return
	}
	p.fail("Syntax error; token: %.40q, near: %.40q: expected %s", p.token, p.token+p.rest, expected)
}

func (p *parser) finish() error {
	if p.token != "" {
		p.failExpecting("the end of the expression")
	}
	return p.err
}

// advance moves to the next token, and returns the previous one.
func (p *parser) advance() string {
	previous := p.token
	text := strings.TrimLeft(p.rest, " \t\r\n")
	length := min(1, len(text))
	switch {
	case text == "":
	case isWordByte(text[0]) || text[0] == '#' || text[0] == ':':
		for length < len(text) && isWordByte(text[length]) {
			length++
		}
	case strings.HasPrefix(text, "<>"), strings.HasPrefix(text, "<="), strings.HasPrefix(text, ">="):
		length = 2
	}
	p.token = text[:length]
	p.rest = text[length:]
	return previous
}

func isLetter(c byte) bool { return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' }

func isWordByte(c byte) bool { return isLetter(c) || '0' <= c && c <= '9' || c == '_' }

// accept consumes a symbol or a keyword if it is next. Keywords ignore case.
func (p *parser) accept(token string) bool {
	if !strings.EqualFold(p.token, token) {
		return false
	}
	p.advance()
	return true
}

func (p *parser) expect(token string) {
	if !p.accept(token) {
		p.failExpecting(strconv.Quote(token))
	}
}

// atCall reports whether the current token is the name of a function.
func (p *parser) atCall() bool {
	return p.token != "" && isLetter(p.token[0]) && strings.HasPrefix(strings.TrimLeft(p.rest, " \t\r\n"), "(")
}

// failOnFunction fails because a function does not exist, or cannot be used where it is.
func (p *parser) failOnFunction(name, advice string) {
	switch Operator(name) {
	case attributeExists, attributeNotExists, attributeType, BeginsWith, contains, "size", "if_not_exists", "list_append":
		p.fail("The function is not allowed to be used this way in an expression; function: %s; %s", name, advice)
	default:
		p.fail("Invalid function name; function: %.40s; names are case-sensitive, and %s", name, advice)
	}
}

// pathArgument parses an argument of a function that must be a document path.
func (p *parser) pathArgument(function string) path {
	if p.atConstant() || p.atCall() {
		p.fail("Operator or function requires a document path; operator or function: %s", function)
	}
	return p.path()
}

func (p *parser) countOperator() {
	p.operators++
	if p.operators > maxOperators {
		p.fail("The expression contains too many operators; the limit is %d operators and functions", maxOperators)
	}
}

// path parses a document path, such as a.#b[2].
func (p *parser) path() path {
	parsed := path{{name: p.name()}}
	for {
		switch {
		case len(parsed) > item.MaxDepth:
			p.fail("The document path has too many nesting levels; the limit is %d levels", item.MaxDepth)
			return parsed
		case p.accept("."):
			parsed = append(parsed, step{name: p.name()})
		case p.accept("["):
			index, err := strconv.ParseUint(p.token, 10, 31)
			if err != nil {
				p.failExpecting("a list index")
			}
			p.advance()
			p.expect("]")
			parsed = append(parsed, step{index: int(index)})
		default:
			return parsed
		}
	}
}

// name parses an attribute name or its placeholder.
func (p *parser) name() string {
	if strings.HasPrefix(p.token, "#") {
		placeholder := p.placeholder()
		name, defined := p.placeholders.Names[placeholder]
		if !defined {
			p.fail("An expression attribute name used in the document path is not defined; attribute name: %s; add it to ExpressionAttributeNames", placeholder)
		}
		if name == "" {
			p.fail("ExpressionAttributeNames contains invalid value: Empty attribute name for key %s", placeholder)
		}
		return name
	}

	switch {
	case p.token == "" || !isLetter(p.token[0]):
		p.failExpecting("an attribute name")
	case isReserved(p.token):
		p.fail("Attribute name is a reserved keyword; reserved keyword: %s; use a placeholder such as #name, and define it in ExpressionAttributeNames", p.token)
	}
	return p.advance()
}

func (p *parser) atConstant() bool { return strings.HasPrefix(p.token, ":") }

// constant parses the placeholder of a value.
func (p *parser) constant() item.Value {
	if !p.atConstant() {
		p.failExpecting("a value such as :v")
	}
	placeholder := p.placeholder()
	value := p.placeholders.Values.Get(placeholder)
	if value.Type == item.Missing {
		p.fail("An expression attribute value used in expression is not defined; attribute value: %s; add it to ExpressionAttributeValues", placeholder)
	}
	return value
}

func (p *parser) placeholder() string {
	if len(p.token) < 2 || len(p.token) > maxPlaceholder {
		p.failExpecting(fmt.Sprintf("a placeholder of 2 to %d characters", maxPlaceholder))
	}
	p.placeholders.markUsed(p.token)
	return p.advance()
}

// operandKind says how an operand gets its value.
type operandKind uint8

const (
	constantOperand operandKind = iota
	pathOperand
	sizeOperand // size(path), or without a path, a constant size; only in conditions

	// These occur only in updates.
	ifNotExistsOperand // if_not_exists(path, arguments[0])
	listAppendOperand  // list_append(arguments[0], arguments[1])
	sumOperand         // arguments[0] + arguments[1]
	differenceOperand  // arguments[0] - arguments[1]
)

// operand is a part of an expression that has a value.
type operand struct {
	kind      operandKind
	constant  item.Value
	path      path
	arguments []operand
}

func (p *parser) constantOrPath() operand {
	if p.atConstant() {
		return operand{kind: constantOperand, constant: p.constant()}
	}
	return operand{kind: pathOperand, path: p.path()}
}
