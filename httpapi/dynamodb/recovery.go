package dynamodb

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/cluster/dynamotable/item"
	"github.com/rondodb/rondo/cluster/dynamotable/schema"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

const (
	day             = 24 * time.Hour
	maxRecoveryDays = 35

	// timeToCopy is the oldest part of a history, from which no restore starts, because its time must stay in the
	// history until the copy is complete. It is at most a tenth of the history.
	timeToCopy = time.Hour
)

func (x *operationCall) updateContinuousBackups() error {
	var input struct {
		TableName                        string
		PointInTimeRecoverySpecification struct {
			PointInTimeRecoveryEnabled *bool
			RecoveryPeriodInDays       *int
		}
	}
	if err := x.decodeInput(&input); err != nil {
		return err
	}
	wanted := input.PointInTimeRecoverySpecification
	days := 0
	switch {
	case wanted.PointInTimeRecoveryEnabled == nil:
		return item.Errorf("PointInTimeRecoverySpecification needs PointInTimeRecoveryEnabled")
	case *wanted.PointInTimeRecoveryEnabled:
		days = *cmp.Or(wanted.RecoveryPeriodInDays, new(maxRecoveryDays))
		if err := item.CheckRange("RecoveryPeriodInDays", days, 1, maxRecoveryDays); err != nil {
			return err
		}
	case wanted.RecoveryPeriodInDays != nil:
		return item.InvalidParameterf("RecoveryPeriodInDays cannot be specified unless PointInTimeRecoveryEnabled is true")
	}

	err := x.changeSettings(input.TableName, func(_ *schema.Table, settings *request.Bucket) error {
		settings.KeepHistory = time.Duration(days) * day
		return nil
	})
	if err != nil {
		return retype(retype(err, resourceNotFound, tableNotFound), resourceInUse, backupsUnavailable)
	}
	return x.sendContinuousBackups()
}

func (x *operationCall) describeContinuousBackups() error {
	if _, err := x.openNamedTable(); err != nil {
		return retype(err, resourceNotFound, tableNotFound)
	}
	return x.sendContinuousBackups()
}

// sendContinuousBackups describes the history of the table that the request has opened.
func (x *operationCall) sendContinuousBackups() error {
	recovery := object{"PointInTimeRecoveryStatus": "DISABLED"}
	if history, isKept := x.config.Buckets.KeptHistory(x.BucketID); isKept {
		earliest, latest := restorableTimes(history, x.config.Now())
		recovery = object{
			"PointInTimeRecoveryStatus":  "ENABLED",
			"EarliestRestorableDateTime": min(float64(earliest.Unix()+1), unixSeconds(latest)), // some SDKs send only whole seconds
			"LatestRestorableDateTime":   unixSeconds(latest),
		}
		if history.Keep%day == 0 { // the native API accepts any duration
			recovery["RecoveryPeriodInDays"] = int(history.Keep / day)
		}
	}
	return x.sendJSON(object{"ContinuousBackupsDescription": object{
		"ContinuousBackupsStatus":        "ENABLED", // as in DynamoDB, for every table
		"PointInTimeRecoveryDescription": recovery,
	}})
}

// restorableTimes returns the first and the last time to which a table can be restored.
func restorableTimes(history ring.History, now time.Time) (earliest, latest time.Time) {
	start := history.WindowStart(now.Add(min(timeToCopy, history.Keep/10)))
	earliest = time.Unix(0, int64(start)).UTC()
	if now.Before(earliest) { // a node with a faster clock has just started the history
		return earliest, earliest
	}
	return earliest, now.UTC()
}

type restoreTableInput struct {
	SourceTableName         string
	SourceTableArn          string
	TargetTableName         string
	UseLatestRestorableTime bool
	RestoreDateTime         *float64

	BillingModeOverride           string
	ProvisionedThroughputOverride *provisionedThroughput
	OnDemandThroughputOverride    *onDemandThroughput
	SSESpecificationOverride      *sseSpecification

	// nil keeps all indexes of the kind, and an empty list none.
	GlobalSecondaryIndexOverride []globalIndexDefinition
	LocalSecondaryIndexOverride  []localIndexDefinition
}

// restoreTableToPointInTime only creates the table. restore_copy.go fills it.
func (x *operationCall) restoreTableToPointInTime() error {
	var input restoreTableInput
	if err := x.decodeInput(&input); err != nil {
		return err
	}
	if err := cmp.Or(input.check(), x.checkEncryption(input.SSESpecificationOverride)); err != nil {
		return err
	}
	source, err := x.openTable(cmp.Or(input.SourceTableName, input.SourceTableArn))
	if err != nil {
		return retype(err, resourceNotFound, tableNotFound)
	}
	x.Bucket = input.TargetTableName
	x.BucketID = ""
	if !x.User.IsAllowed(auth.Read, source.name, "") {
		return x.ForbiddenError("restore table %s: that needs a read grant for all of it", source.name)
	}
	definition, err := input.inherit(source.Table)
	if err != nil {
		return err
	}
	definition.Restore, err = x.planRestore(source, input.RestoreDateTime)
	if err != nil {
		return err
	}

	err = x.addTable(input.TargetTableName, definition)
	if err == nil {
		return x.sendJSON(object{"TableDescription": x.describe(input.TargetTableName, definition)})
	}
	_, settings := x.config.Buckets.Resolve(input.TargetTableName)
	if existing, decodeErr := schema.Decode(settings.Table); decodeErr == nil && existing.IsRestoring() {
		return retype(err, resourceInUse, tableInUse)
	}
	return retype(err, resourceInUse, tableAlreadyExists)
}

func (in *restoreTableInput) check() error {
	switch {
	case (in.SourceTableName == "") == (in.SourceTableArn == ""):
		return item.InvalidParameterf("specify exactly one of SourceTableName and SourceTableArn")
	case in.UseLatestRestorableTime == (in.RestoreDateTime != nil):
		return item.InvalidParameterf("specify exactly one of RestoreDateTime and UseLatestRestorableTime")
	case in.SourceTableArn != "":
		if err := checkTableARN(in.SourceTableArn); err != nil {
			return err
		}
	}
	return schema.CheckName("table", in.TargetTableName)
}

// planRestore returns the restore of a table to a time in seconds since 1970, or to the latest one if that is nil.
func (x *operationCall) planRestore(source *table, seconds *float64) (schema.Restore, error) {
	if source.IsRestoring() {
		return schema.Restore{}, newError(tableInUse, api.CodeConflict, "%s", x.whyIncomplete(source))
	}
	history, isKept := x.config.Buckets.KeptHistory(source.bucketID)
	if !isKept {
		return schema.Restore{}, newError(recoveryUnavailable, api.CodeInvalidArgument, "Point in time recovery is not enabled for table '%s': UpdateContinuousBackups enables it for later changes", source.name)
	}
	earliest, latest := restorableTimes(history, x.config.Now())
	if collected := time.Unix(0, int64(history.Collected)).UTC(); seconds == nil && collected.Sub(x.config.Now()) > time.Minute {
		return schema.Restore{}, newError(recoveryUnavailable, api.CodeInvalidArgument, "The clocks were ahead, so a restore to the latest time would miss writes until %s: give a RestoreDateTime before that accident, or restore a backup", collected.Format(time.RFC3339))
	}
	at := latest
	if seconds != nil {
		at = time.UnixMicro(int64(math.Round(*seconds * 1e6))).UTC() // an overflow gives a time far outside the history
	}
	if at.Before(earliest) || at.After(latest) {
		return schema.Restore{}, newError(invalidRestoreTime, api.CodeInvalidArgument, "RestoreDateTime must be between EarliestRestorableDateTime and LatestRestorableDateTime, which are %s and %s", earliest.Format(time.RFC3339Nano), latest.Format(time.RFC3339Nano))
	}
	return schema.Restore{Source: source.name, At: at, InProgress: true, History: history.Bucket}, nil
}

// inherit returns the schema of the new table. As in DynamoDB, it has no TTL, tags or deletion protection.
func (in *restoreTableInput) inherit(source *schema.Table) (*schema.Table, error) {
	definition := &schema.Table{
		Key:             source.Key,
		BillingMode:     source.BillingMode,
		Capacity:        source.Capacity,
		Class:           source.Class,
		WantsEncryption: source.WantsEncryption,
	}
	definition.AssignIdentity()
	for _, index := range source.Indexes {
		index.Backfilled = false
		if index.Local && in.LocalSecondaryIndexOverride == nil || !index.Local && in.GlobalSecondaryIndexOverride == nil {
			definition.Indexes = append(definition.Indexes, index)
		}
	}
	options := tableOptions{BillingMode: in.BillingModeOverride, SSESpecification: in.SSESpecificationOverride}
	options.ProvisionedThroughput = in.ProvisionedThroughputOverride
	options.OnDemandThroughput = in.OnDemandThroughputOverride
	if err := options.applyTo(definition); err != nil {
		return nil, err
	}

	for _, override := range in.LocalSecondaryIndexOverride {
		index := source.Index(override.IndexName)
		if !override.matches(index) || !index.Local {
			return nil, indexMismatchError("local", override.IndexName)
		}
		definition.Indexes = append(definition.Indexes, *index)
	}
	for _, override := range in.GlobalSecondaryIndexOverride {
		original := source.Index(override.IndexName)
		if !override.matches(original) || original.Local {
			return nil, indexMismatchError("global", override.IndexName)
		}
		index := *original
		index.Backfilled = false
		if definition.BillingMode != source.BillingMode {
			index.Capacity.ResetBilling()
		}
		if err := override.applyTo(&index.Capacity); err != nil {
			return nil, err
		}
		definition.Indexes = append(definition.Indexes, index)
	}
	return definition, definition.Check()
}

// matches reports whether an index, which may be nil, has this key and projection.
func (d *localIndexDefinition) matches(index *schema.Index) bool {
	if index == nil || !slices.Equal(d.KeySchema, formatKeySchema(&index.Key)) {
		return false
	}
	given := slices.Sorted(slices.Values(d.Projection.NonKeyAttributes))
	return d.Projection.ProjectionType == index.Projection && slices.Equal(given, slices.Sorted(slices.Values(index.Included)))
}

func indexMismatchError(kind, name string) error {
	return item.InvalidParameterf("the source table has no %s secondary index %.60q with this KeySchema and Projection: an override can only omit indexes, or change their throughput", kind, name)
}
