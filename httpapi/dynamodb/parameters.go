package dynamodb

import (
	"cmp"
	"slices"
	"strings"

	"github.com/rondodb/rondo/cluster/dynamotable/item"
	"github.com/rondodb/rondo/httpapi/dynamodb/expression"
)

// maxSegments is the limit of TotalSegments.
const maxSegments = 1_000_000

// parameters holds the parameters of an operation on items, or of one table in BatchGetItem. They are
// decoded by hand and in one pass, because these operations are nearly all of the load.
type parameters struct {
	tableName string
	indexName *string
	key       item.Item // nil if absent, like the next two
	item      item.Item
	startKey  item.Item

	transactItems []string // the JSON of each action
	requestToken  string

	returnValues      string
	returnOnFailure   string
	returnCapacity    string
	returnCollections string
	selection         string // Select

	consistentRead bool
	backward       bool // ScanIndexForward is false
	limit          int  // 0 means none
	segment        *int
	totalSegments  int

	// These are set by compile, from either an expression or a legacy parameter.
	condition    *expression.Condition // or the filter
	keyCondition *expression.Condition
	update       *expression.Update
	projection   *expression.Projection

	expressions         []expressionText
	placeholders        expression.Placeholders
	legacyParameter     string // the name of one that cannot be combined with expressions, or ""
	legacyConditions    []*expression.Condition
	conditionalOperator string
}

// expressionText is an expression that has not been parsed, because its placeholders may follow it.
type expressionText struct {
	parameter string
	text      string
}

// parseParameters decodes the request into x.params. accepted lists the parameters of the operation.
func (x *operationCall) parseParameters(accepted []string) error {
	r := item.NewReader(string(x.Body))
	r.BeginObject()
	for r.MoreFields() {
		x.params.readField(&r, r.Name(), accepted)
	}
	if err := r.Finish(); err != nil {
		return err
	}
	return x.params.compile()
}

// readField reads the value of one parameter. A null is the same as an absent parameter.
func (p *parameters) readField(r *item.Reader, name string, accepted []string) {
	if r.SkipNull() {
		return
	}
	if !slices.Contains(accepted, name) {
		r.Fail(unknownParameterError(name, accepted))
		return
	}

	switch name {
	case "TableName":
		p.tableName = r.Text()
	case "IndexName":
		p.indexName = new(r.Text())
	case "Key":
		p.key = r.Item()
	case "Item":
		p.item = r.Item()
	case "ExclusiveStartKey":
		p.startKey = r.Item()
	case "TransactItems":
		p.transactItems = readTransactItems(r, p.transactItems)
	case "ClientRequestToken":
		p.requestToken = readRequestToken(r)
	case "ReturnValues":
		p.returnValues = readEnum(r, name, "NONE", "ALL_OLD", "UPDATED_OLD", "ALL_NEW", "UPDATED_NEW")
	case "ReturnValuesOnConditionCheckFailure":
		p.returnOnFailure = readEnum(r, name, "NONE", "ALL_OLD")
	case "ReturnConsumedCapacity":
		p.returnCapacity = readEnum(r, name, "NONE", "TOTAL", "INDEXES")
	case "ReturnItemCollectionMetrics":
		p.returnCollections = readEnum(r, name, "NONE", "SIZE")
	case "Select":
		p.selection = readEnum(r, name, selectAll, selectProjected, selectSpecific, selectCount)
	case "ConsistentRead":
		p.consistentRead = r.Bool()
	case "ScanIndexForward":
		p.backward = !r.Bool()
	case "Limit":
		p.limit = readInt(r, name, 1, 1<<31-1)
	case "Segment":
		p.segment = new(readInt(r, name, 0, maxSegments-1))
	case "TotalSegments":
		p.totalSegments = readInt(r, name, 1, maxSegments)
	default:
		p.readExpressionField(r, name)
	}
}

// readExpressionField reads an expression, its placeholders, or a legacy parameter that replaces one.
func (p *parameters) readExpressionField(r *item.Reader, name string) {
	isLegacy := false // some SDKs send legacy parameters as empty objects, which count as absent
	switch name {
	case "ExpressionAttributeNames":
		p.placeholders.Names = readNames(r)
	case "ExpressionAttributeValues":
		p.placeholders.Values = r.Item()
		if len(p.placeholders.Values) == 0 {
			r.Fail(item.Errorf("ExpressionAttributeValues must not be empty"))
		}
	case "KeyConditions":
		p.keyCondition = expression.All(expression.ReadComparisons(r, name))
	case "Expected":
		p.legacyConditions = expression.ReadExpected(r)
		isLegacy = len(p.legacyConditions) > 0
	case "QueryFilter", "ScanFilter":
		p.legacyConditions = expression.ReadComparisons(r, name)
		isLegacy = len(p.legacyConditions) > 0
	case "ConditionalOperator":
		p.conditionalOperator = readEnum(r, name, "AND", "OR")
		isLegacy = true
	case "AttributeUpdates":
		p.update = expression.ReadAttributeUpdates(r)
		isLegacy = len(p.update.Attributes()) > 0
	case "AttributesToGet":
		p.projection = expression.ReadAttributesToGet(r)
		isLegacy = true
	default:
		if slices.ContainsFunc(p.expressions, func(e expressionText) bool { return e.parameter == name }) {
			r.Fail(item.Errorf("%s is given twice", name))
		}
		p.expressions = append(p.expressions, expressionText{parameter: name, text: r.Text()})
	}
	if isLegacy {
		p.legacyParameter = name
	}
}

func unknownParameterError(name string, accepted []string) error {
	return item.Errorf("unknown parameter %.60q; supported parameters: %s", name, strings.Join(accepted, ", "))
}

func mixedParametersError(legacyParameter, expressionParameter string) error {
	return item.Errorf("Can not use both expression and non-expression parameters in the same request: Non-expression parameters: {%s} Expression parameters: {%s}", legacyParameter, expressionParameter)
}

func readEnum(r *item.Reader, name string, choices ...string) string {
	value := r.Text()
	if !slices.Contains(choices, value) {
		r.Fail(item.EnumError(name, value, choices...))
	}
	return value
}

func readInt(r *item.Reader, name string, low, high int) int {
	value := r.Int()
	r.Fail(item.CheckRange(name, value, low, high))
	return value
}

func readNames(r *item.Reader) map[string]string {
	const maxNames = 8192 // more than all expressions of a request can use
	names := map[string]string{}
	r.BeginObject()
	for r.MoreFields() && len(names) <= maxNames {
		placeholder := r.Name()
		names[placeholder] = r.Text()
		r.Fail(item.CheckNameLength(names[placeholder]))
	}
	if len(names) == 0 || len(names) > maxNames {
		r.Fail(item.Errorf("ExpressionAttributeNames must not be empty, or have more than %d names", maxNames))
	}
	return names
}

// compile parses the expressions, and checks how the parameters are combined.
func (p *parameters) compile() error {
	if p.legacyParameter != "" && len(p.expressions) > 0 {
		return mixedParametersError(p.legacyParameter, p.expressions[0].parameter)
	}
	if p.conditionalOperator != "" && len(p.legacyConditions) == 0 {
		return item.Errorf("ConditionalOperator needs Expected, QueryFilter or ScanFilter")
	}
	p.condition = expression.All(p.legacyConditions)
	if p.conditionalOperator == "OR" {
		p.condition = expression.Any(p.legacyConditions)
	}

	for _, e := range p.expressions {
		if err := p.compileExpression(e); err != nil {
			return err
		}
	}
	return p.placeholders.CheckAllUsed()
}

func (p *parameters) compileExpression(e expressionText) (err error) {
	switch e.parameter {
	case "UpdateExpression":
		p.update, err = expression.ParseUpdate(e.text, &p.placeholders)
	case "ProjectionExpression":
		p.projection, err = expression.ParseProjection(e.text, &p.placeholders)
	case "KeyConditionExpression":
		if p.keyCondition != nil {
			return mixedParametersError("KeyConditions", e.parameter)
		}
		p.keyCondition, err = expression.ParseCondition(e.parameter, e.text, &p.placeholders)
	default:
		p.condition, err = expression.ParseCondition(e.parameter, e.text, &p.placeholders)
	}
	return err
}

func (p *parameters) wantsConsumption() bool { return cmp.Or(p.returnCapacity, "NONE") != "NONE" }

// wantsCollectionMetrics reports whether a write to a table must return ItemCollectionMetrics. Only
// tables with a local index have them.
func (p *parameters) wantsCollectionMetrics(t *table) bool {
	return p.returnCollections == "SIZE" && t.HasLocalIndex()
}
