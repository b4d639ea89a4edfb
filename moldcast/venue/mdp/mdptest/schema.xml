<?xml version="1.0" encoding="UTF-8"?>
<!-- The few fields that books need, at their offsets in MDP 3.0 version 13. -->
<messageSchema id="1" version="13">
  <types>
    <composite name="messageHeader">
      <type name="blockLength" primitiveType="uint16"/><type name="templateId" primitiveType="uint16"/>
      <type name="schemaId" primitiveType="uint16"/><type name="version" primitiveType="uint16"/>
    </composite>
    <composite name="groupSizeEncoding"><type name="blockLength" primitiveType="uint16"/><type name="numInGroup" primitiveType="uint8"/></composite>
    <composite name="price">
      <type name="mantissa" primitiveType="int64" presence="optional" nullValue="9223372036854775807"/>
      <type name="exponent" primitiveType="int8" presence="constant">-9</type>
    </composite>
    <type name="number" primitiveType="int32" presence="optional" nullValue="2147483647"/>
    <type name="text3" primitiveType="char" length="3"/>
    <type name="text6" primitiveType="char" length="6"/>
    <type name="text20" primitiveType="char" length="20"/>
  </types>
  <message name="ChannelReset4" id="4"><field name="TransactTime" type="uint64"/><field name="MatchEventIndicator" type="uint8"/></message>
  <message name="AdminHeartbeat12" id="12"/>
  <message name="SecurityStatus30" id="30">
    <field name="TransactTime" type="uint64"/><field name="SecurityGroup" type="text6"/><field name="Asset" type="text6"/>
    <field name="SecurityID" type="number"/><field name="MatchEventIndicator" type="uint8" offset="26"/><field name="SecurityTradingStatus" type="uint8"/>
  </message>
  <message name="MDIncrementalRefreshVolume37" id="37">
    <field name="TransactTime" type="uint64"/><field name="MatchEventIndicator" type="uint8"/>
    <group name="NoMDEntries"><field name="SecurityID" type="int32" offset="4"/><field name="RptSeq" type="uint32"/></group>
  </message>
  <message name="MDIncrementalRefreshBook46" id="46">
    <field name="TransactTime" type="uint64"/><field name="MatchEventIndicator" type="uint8"/>
    <group name="NoMDEntries">
      <field name="MDEntryPx" type="price"/><field name="MDEntrySize" type="number"/><field name="SecurityID" type="int32"/>
      <field name="RptSeq" type="uint32"/><field name="NumberOfOrders" type="number"/><field name="MDPriceLevel" type="uint8"/>
      <field name="MDUpdateAction" type="uint8"/><field name="MDEntryType" type="char"/>
    </group>
  </message>
  <message name="MDIncrementalRefreshTradeSummary48" id="48">
    <field name="TransactTime" type="uint64"/><field name="MatchEventIndicator" type="uint8"/>
    <group name="NoMDEntries">
      <field name="MDEntryPx" type="price"/><field name="MDEntrySize" type="int32"/><field name="SecurityID" type="int32"/>
      <field name="RptSeq" type="uint32"/><field name="AggressorSide" type="uint8" offset="24"/>
      <field name="MDUpdateAction" type="uint8"/><field name="MDTradeEntryID" type="uint32"/>
    </group>
  </message>
  <message name="MDInstrumentDefinitionFuture54" id="54">
    <field name="MatchEventIndicator" type="uint8"/><field name="TotNumReports" type="uint32" presence="optional"/>
    <field name="MDSecurityTradingStatus" type="uint8" offset="14"/><field name="SecurityGroup" type="text6" offset="23"/>
    <field name="Asset" type="text6"/><field name="Symbol" type="text20"/><field name="SecurityID" type="int32"/>
    <field name="DisplayFactor" type="price" offset="99"/>
    <group name="NoEvents"/>
    <group name="NoMDFeedTypes"><field name="MDFeedType" type="text3"/><field name="MarketDepth" type="int8"/></group>
  </message>
</messageSchema>
