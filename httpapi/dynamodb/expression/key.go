package expression

import "github.com/rondodb/rondo/cluster/dynamotable/item"

// KeyTerm is the part of a key condition that concerns one attribute.
type KeyTerm struct {
	Attribute string
	Operator  Operator
	Values    []item.Value // two for Between, and otherwise one
}

// mirrored maps each comparison to the one that means the same with its operands exchanged.
var mirrored = map[Operator]Operator{
	Equal:          Equal,
	Less:           Greater,
	LessOrEqual:    GreaterOrEqual,
	Greater:        Less,
	GreaterOrEqual: LessOrEqual,
}

// KeyTerms returns the terms of a condition that is used as a key condition. It fails unless the
// condition is a conjunction of comparisons between top-level attributes and constants.
func (c *Condition) KeyTerms() ([]KeyTerm, error) {
	return c.appendKeyTerms(make([]KeyTerm, 0, 2))
}

func (c *Condition) appendKeyTerms(terms []KeyTerm) ([]KeyTerm, error) {
	if c.operator != and {
		term, err := c.keyTerm()
		return append(terms, term), err
	}
	for _, child := range c.children {
		var err error
		terms, err = child.appendKeyTerms(terms)
		if err != nil {
			return nil, err
		}
	}
	return terms, nil
}

func (c *Condition) keyTerm() (KeyTerm, error) {
	operator := c.operator
	operands := c.operands
	opposite, isComparison := mirrored[operator]
	if !isComparison && operator != Between && operator != BeginsWith {
		return KeyTerm{}, item.Errorf("Invalid operator used in KeyConditionExpression: %s; use =, <, <=, >, >=, BETWEEN or begins_with, joined by AND", operator)
	}
	if isComparison && operands[0].kind == constantOperand {
		operator = opposite
		operands = []operand{operands[1], operands[0]}
	}

	if operands[0].kind != pathOperand || len(operands[0].path) > 1 {
		return KeyTerm{}, item.Errorf("Invalid condition in KeyConditionExpression: each part of a key condition must name a key attribute, without nesting or functions")
	}
	term := KeyTerm{Attribute: operands[0].path[0].name, Operator: operator}
	for _, o := range operands[1:] {
		if o.kind != constantOperand {
			return KeyTerm{}, item.Errorf("Invalid condition in KeyConditionExpression: a key condition can compare %.60q only with values", term.Attribute)
		}
		term.Values = append(term.Values, o.constant)
	}
	return term, nil
}
