"""Keys of WuKongIM that have no effect here, so that existing configuration files load without warnings."""

_IGNORED = """
    ginMode timingWheelTick timingWheelSize violent pprofOn deadlockCheck oldV1Api migrateStartStep unitTest
    external.managerAddr agent.webhook.maxPushCount datasource.channelInfoOn channel.cacheCount
    channel.createIfNoExist tmpChannel.* conversation.cacheExpire conversation.bytesPerSave conversation.savePoolSize
    conversation.workerNum conversation.workerScanInterval messageRetry.workerCount tag.* userMsgQueueMaxSize
    cluster.tickInterval cluster.pongMaxTick cluster.channelDestoryAfterIdleTick cluster.heartbeatIntervalTick
    cluster.electionIntervalTick cluster.channelReactorSubCount cluster.slotReactorSubCount db.* logger.lineNum
    logger.traceOn logger.traceMaxMsgCount logger.loki.* auth.on auth.kind auth.superToken
    trace.serviceName trace.serviceHostName deliveryMsgPoolSize handlePoolSize goPool.* deliver.* reactor.*
    coreReactor.* streamCache.* poller.*
    webhook.msgNotifyEventRetryMaxCount
"""
# `x.*` stands for all keys below x.
IGNORED_KEYS = tuple(_IGNORED.split())

# Unsupported keys whose effect an operator may rely on, with the warning to print unless the value is off.
UNSUPPORTED_KEYS = {
    "external.autogetexternalip": "external.autoGetExternalIP: this server does not look up its public address; "
    "set external.ip",
}
